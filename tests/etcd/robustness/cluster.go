package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"go.uber.org/zap"

	clientv3 "go.etcd.io/etcd/client/v3"
)

type member struct {
	*clientv3.Client
	name, url string
}

// cluster is three nodes under `bellwether up`. Only the nodes get `--lab`: with it, `up` itself writes keys, and
// the checker must know every write.
type cluster struct {
	up      *exec.Cmd
	members []member
}

type fault struct {
	name        string
	cause, heal func(ctx context.Context, c *cluster, victim member) error
}

var (
	kill      = fault{"kill", nodeAction("kill"), nodeAction("start")}
	pause     = fault{"pause", nodeAction("pause"), nodeAction("resume")}
	partition = fault{"partition", cutOff, reconnect}
)

func startCluster(ctx context.Context) (*cluster, error) {
	port, err := freePorts()
	if err != nil {
		return nil, err
	}
	output, err := os.Create(filepath.Join(*directory, "cluster.log"))
	if err != nil {
		return nil, err
	}
	defer output.Close()
	c := &cluster{up: exec.Command(*program, "up", "--port", strconv.Itoa(port), "--data-dir", dataDir(), "--", "--lab")}
	c.up.Stdout, c.up.Stderr = output, output
	if err := c.up.Start(); err != nil {
		return nil, err
	}

	for i := range 3 {
		m := member{name: fmt.Sprintf("node-%d", i+1), url: fmt.Sprintf("http://127.0.0.1:%d", port+i)}
		if m.Client, err = clientv3.New(clientv3.Config{Endpoints: []string{m.url}, Logger: zap.NewNop()}); err == nil {
			err = m.await(ctx)
		}
		if err != nil {
			c.stop()
			return nil, err
		}
		c.members = append(c.members, m)
	}
	return c, nil
}

// freePorts finds three in a row, below those of outgoing connections, which could take the port of a killed node.
// The search starts at random, because another run could take such a port too.
func freePorts() (int, error) {
	inRow := 0
	for port := 21000 + 3*rand.Intn(150); port < 21500; port++ {
		listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
		if err != nil {
			inRow = 0
			continue
		}
		listener.Close()
		if inRow++; inRow == 3 {
			return port - 2, nil
		}
	}
	return 0, errors.New("no free ports")
}

func dataDir() string {
	return filepath.Join(*directory, "data")
}

func (c *cluster) stop() {
	c.up.Process.Signal(syscall.SIGTERM)
	c.up.Wait()
}

func (c *cluster) endpoints() (urls []string) {
	for _, m := range c.members {
		urls = append(urls, m.url)
	}
	return urls
}

// sufferAll causes each fault twice: once for the leader, and once for a follower.
func (c *cluster) sufferAll(ctx context.Context, random *rand.Rand) error {
	faults := []fault{kill, pause, partition}
	for _, choice := range random.Perm(2 * len(faults)) {
		victim, err := c.leader(ctx)
		if err != nil {
			return err
		}
		role := "leader"
		if choice%2 == 1 {
			victim, role = (victim+1+random.Intn(2))%3, "follower"
		}
		// Both shorter and longer than an election takes.
		f, length := faults[choice/2], time.Duration(200+random.Intn(1300))*time.Millisecond
		log.Printf("%s of the %s %s for %v", f.name, role, c.members[victim].name, length)
		if err := c.suffer(ctx, f, victim, length); err != nil {
			return err
		}
	}
	return nil
}

// suffer causes a fault, and heals it after `length`.
func (c *cluster) suffer(ctx context.Context, f fault, victim int, length time.Duration) error {
	m := c.members[victim]
	if err := f.cause(ctx, c, m); err != nil {
		return err
	}
	time.Sleep(length)
	if err := f.heal(ctx, c, m); err != nil {
		return err
	}
	for _, m := range c.members {
		if err := m.await(ctx); err != nil {
			return err
		}
	}
	time.Sleep(time.Second)
	return nil
}

func (c *cluster) leader(ctx context.Context) (int, error) {
	for ctx.Err() == nil {
		for i, m := range c.members {
			if status, err := m.Status(ctx, m.url); err == nil && status.Leader == status.Header.MemberId {
				return i, nil
			}
		}
		time.Sleep(50 * time.Millisecond)
	}
	return 0, errors.New("no leader")
}

// await returns when the member serves a linearizable read.
func (m member) await(ctx context.Context) error {
	for {
		_, err := m.Get(ctx, "key")
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%s does not serve: %w", m.name, err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

func nodeAction(action string) func(context.Context, *cluster, member) error {
	return func(ctx context.Context, _ *cluster, m member) error {
		output, err := exec.CommandContext(ctx, *program, "node", action, m.name, "--data-dir", dataDir()).CombinedOutput()
		if err != nil {
			return fmt.Errorf("%s %s: %w: %s", action, m.name, err, output)
		}
		return nil
	}
}

func cutOff(ctx context.Context, c *cluster, m member) (err error) {
	for _, other := range c.members {
		if other != m {
			err = errors.Join(err, m.lab(ctx, "PUT", "network/"+other.name, `{"send":{"cut":true},"receive":{"cut":true}}`))
		}
	}
	return err
}

func reconnect(ctx context.Context, _ *cluster, m member) error {
	return m.lab(ctx, "DELETE", "network", "")
}

func (m member) lab(ctx context.Context, method, path, body string) error {
	request, err := http.NewRequestWithContext(ctx, method, m.url+"/v1/lab/"+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s", method, request.URL, response.Status)
	}
	return nil
}
