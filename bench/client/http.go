// Puts and gets with JSON over HTTP/1.1: at Bellwether's own routes, or with -gateway at etcd's.
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
)

// An httpNode is one connection to one node.
type httpNode struct {
	client *http.Client
	url    string
}

// gatewayPair is encoded with base64, as the gateway requires.
type gatewayPair struct {
	Key   []byte `json:"key"`
	Value []byte `json:"value,omitempty"`
}

func httpLoad(nodes []string) map[string]any {
	value := randomValue()
	senders := make([]func() error, *clients)
	for client := range senders {
		to := httpNode{&http.Client{Transport: &http.Transport{}}, nodes[client%len(nodes)]}
		if *workload == "http-put" {
			senders[client] = func() error { return to.put(key(rand.IntN(*keys)), value) }
		} else {
			senders[client] = func() error { return to.get(key(rand.IntN(*keys))) }
		}
	}
	return measure(senders, func() {})
}

// put is forwarded by a follower, as it is in etcd.
func (n httpNode) put(key, value string) error {
	if *gateway {
		return n.call("POST", "/v3/kv/put", gatewayPair{[]byte(key), []byte(value)}, &struct{}{})
	}
	return n.call("PUT", "/key/"+key+"?forward=true", value, &struct{}{})
}

// get is linearizable, and fails unless it gets a value.
func (n httpNode) get(key string) error {
	var response struct {
		Kvs   []gatewayPair
		Value json.RawMessage
	}
	var err error
	if *gateway {
		err = n.call("POST", "/v3/kv/range", gatewayPair{Key: []byte(key)}, &response)
	} else {
		// The last release is measured too, and its default is a local read.
		err = n.call("GET", "/key/"+key+"?consistency=linearizable", nil, &response)
	}
	if err == nil && len(response.Kvs) == 0 && len(response.Value) == 0 {
		return fmt.Errorf("%s has no value", key)
	}
	return err
}

func (n httpNode) call(method, path string, body, decoded any) error {
	var content io.Reader
	if body != nil {
		content = bytes.NewReader(must(json.Marshal(body)))
	}
	response, err := n.client.Do(must(http.NewRequest(method, n.url+path, content)))
	if err != nil {
		return err
	}
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s: %s", method, path, response.Status, text)
	}
	return json.Unmarshal(text, decoded)
}
