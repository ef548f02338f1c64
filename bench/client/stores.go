package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const sessionTimeout = 30 * time.Second

// A store is one connection to one node.
type store interface {
	coordinator
	// create makes this number of keys in one transaction.
	create(first, count int, value string) error
	// put ignores the context with ZooKeeper, whose client cannot give up a request.
	put(ctx context.Context, key, value string) error
	// swapper returns a compare-and-swap for a key that nobody else writes.
	swapper(key, value string) func() error
	// read is linearizable, and fails unless it gets all rows.
	read(first, rows int) error
	close()
}

func connect(url string) store {
	if *protocol == "zookeeper" {
		return connectZooKeeper(strings.TrimPrefix(url, "http://"), sessionTimeout)
	}
	config := clientv3.Config{Endpoints: []string{url}, Logger: zap.NewNop()}
	config.Username, config.Password, _ = strings.Cut(*user, ":")
	if *caFile != "" {
		config.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
		config.TLS.RootCAs.AppendCertsFromPEM(must(os.ReadFile(*caFile)))
	}
	return etcd{must(clientv3.New(config))}
}

func connectZooKeeper(address string, timeout time.Duration) zooKeeper {
	connection, _, err := zk.Connect([]string{address}, timeout, zk.WithLogger(log.New(io.Discard, "", 0)))
	return zooKeeper{must(connection, err), address}
}

// addUser turns authentication on, and adds a user who is not root but may write all keys.
func addUser(to etcd, name, password string) {
	client := to.client
	for _, user := range []string{"root", name} {
		must(client.RoleAdd(background, user))
		must(client.UserAdd(background, user, password))
		must(client.UserGrantRole(background, user, user))
	}
	readWrite := clientv3.PermissionType(clientv3.PermReadWrite)
	must(client.RoleGrantPermission(background, name, "\x00", "\x00", readWrite))
	must(client.AuthEnable(background))
}

type etcd struct{ client *clientv3.Client }

func (s etcd) create(first, count int, value string) error {
	puts := make([]clientv3.Op, count)
	for i := range puts {
		puts[i] = clientv3.OpPut(key(first+i), value)
	}
	_, err := s.client.Txn(context.Background()).Then(puts...).Commit()
	return err
}

func (s etcd) put(ctx context.Context, key, value string) error {
	_, err := s.client.Put(ctx, key, value)
	return err
}

func (s etcd) swapper(key, value string) func() error {
	seen := int64(0)
	return func() error {
		unchanged := clientv3.Compare(clientv3.ModRevision(key), "=", seen)
		txn := s.client.Txn(context.Background()).If(unchanged)
		response, err := txn.Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit()
		switch {
		case err != nil:
			return err
		case response.Succeeded:
			seen = response.Header.Revision
		case seen != 0:
			return errors.New("a compare-and-swap failed without a competing write")
		default:
			seen = response.Responses[0].GetResponseRange().Kvs[0].ModRevision
		}
		return nil
	}
}

func (s etcd) read(first, rows int) error {
	var options []clientv3.OpOption
	if rows > 1 {
		options = append(options, clientv3.WithRange(key(first+rows)))
	}
	response, err := s.client.Get(context.Background(), key(first), options...)
	if err == nil && len(response.Kvs) != rows {
		return fmt.Errorf("%d rows came instead of %d", len(response.Kvs), rows)
	}
	return err
}

func (s etcd) close() { _ = s.client.Close() }

// Each key is a znode below the root.
type zooKeeper struct {
	connection *zk.Conn
	address    string
}

const anyVersion = -1

func (s zooKeeper) create(first, count int, value string) error {
	creates := make([]any, count)
	for i := range creates {
		creates[i] = &zk.CreateRequest{Path: "/" + key(first+i), Data: []byte(value), Acl: zk.WorldACL(zk.PermAll)}
	}
	_, err := s.connection.Multi(creates...)
	return err
}

func (s zooKeeper) put(_ context.Context, key, value string) error {
	_, err := s.connection.Set("/"+key, []byte(value), anyVersion)
	return err
}

func (s zooKeeper) swapper(key, value string) func() error {
	seen := int32(anyVersion)
	return func() error {
		stat, err := s.connection.Set("/"+key, []byte(value), seen)
		if err == nil {
			seen = stat.Version
		}
		return err
	}
}

func (zooKeeper) read(int, int) error {
	return errors.New("ZooKeeper has no linearizable read")
}

func (s zooKeeper) close() { s.connection.Close() }
