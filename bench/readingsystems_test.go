// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"fmt"
	"sync"

	gozk "github.com/go-zookeeper/zk"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// localReader is a session that reads its server's own copy, without asking the leader.
type localReader interface {
	session
	createAll(paths []string, value func(path string) []byte) error // in one transaction
	get(path string) ([]byte, error)
	countChildren(path string) (int, error)

	// watch passes a znode's value to got, and then each new one, until the session ends.
	watch(path string, got func(value string)) error

	// load copies a subtree into this process, and returns the function that reads the copy.
	load(root string) (cached func(path string) string, _ error)
}

func (s *inside) createAll(paths []string, value func(string) []byte) error {
	var ops []zk.Op
	for _, path := range paths {
		ops = append(ops, zk.OpCreate(path, value(path), zk.Persistent))
	}
	_, err := s.s.Txn(s.ctx, ops...)
	return err
}

func (s *inside) get(path string) ([]byte, error) {
	value, _, err := s.s.Get(s.ctx, path)
	return value, err
}

func (s *inside) countChildren(path string) (int, error) {
	names, _, err := s.s.Children(s.ctx, path)
	return len(names), err
}

func (s *inside) watch(path string, got func(string)) error {
	for z, err := range s.s.WatchValue(s.ctx, path) {
		if err != nil {
			return err
		}
		got(z.Data)
	}
	return nil
}

func (s *inside) load(root string) (func(string) string, error) {
	c := recipes.NewCache(s.s, root)
	context.AfterFunc(s.ctx, c.Close)
	return func(path string) string {
		z, _ := c.Get(path)
		return z.Data
	}, c.Start(s.ctx)
}

func (s *client) createAll(paths []string, value func(string) []byte) error {
	var ops []any
	for _, path := range paths {
		ops = append(ops, &gozk.CreateRequest{Path: path, Data: value(path), Acl: openACL})
	}
	_, err := s.c.Multi(ops...)
	return err
}

func (s *client) get(path string) ([]byte, error) {
	value, _, err := s.c.Get(path)
	return value, err
}

func (s *client) countChildren(path string) (int, error) {
	names, _, err := s.c.Children(path)
	return len(names), err
}

func (s *client) watch(path string, got func(string)) error {
	for {
		value, _, changed, err := s.c.GetW(path)
		if err != nil {
			return err
		}
		got(string(value))
		if e := <-changed; e.Err != nil {
			return e.Err
		}
	}
}

// load reads one level after the other, with 256 requests in flight. It lists only the znodes that have children.
func (s *client) load(root string) (func(string) string, error) {
	var mu sync.Mutex // guards values and next
	values := map[string][]byte{}
	for level := []string{root}; len(level) > 0; {
		var next []string
		err := forEach(len(level), 256, func(i int) error {
			var names []string
			value, stat, err := s.c.Get(level[i])
			if err == nil && stat.NumChildren > 0 {
				names, _, err = s.c.Children(level[i])
			}
			mu.Lock()
			defer mu.Unlock()
			values[level[i]] = value
			for _, name := range names {
				next = append(next, level[i]+"/"+name)
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		level = next
	}
	return func(path string) string { return string(values[path]) }, nil
}

// etcdClients is a process in which each session has its own connection to etcd, as with the other systems' clients.
type etcdClients struct{}

func (etcdClients) close() {}

func (etcdClients) connect(ctx context.Context, addr string) (session, error) {
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{"http://" + addr}})
	if err != nil {
		return nil, err
	}
	s := etcdClient{&lease{ctx: ctx, c: c}}
	return s, s.read("/", nil) // as in a new session of the others, the server then has all earlier writes
}

// etcdClient is a connection without a lease, which reads and watches do not need.
type etcdClient struct{ *lease }

func (s etcdClient) close() { s.c.Close() }

func (s *lease) createAll(paths []string, value func(string) []byte) error {
	var ops []clientv3.Op
	for _, path := range paths {
		ops = append(ops, clientv3.OpPut(path, string(value(path))))
	}
	_, err := s.c.Txn(s.ctx).Then(ops...).Commit()
	return err
}

func (s *lease) get(path string) ([]byte, error) {
	r, err := s.c.Get(s.ctx, path, clientv3.WithSerializable())
	if err != nil {
		return nil, err
	}
	if len(r.Kvs) == 0 {
		return nil, fmt.Errorf("there is no key %s", path)
	}
	return r.Kvs[0].Value, nil
}

func (s *lease) countChildren(path string) (int, error) {
	r, err := s.c.Get(s.ctx, path+"/", clientv3.WithSerializable(), clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return 0, err
	}
	return len(r.Kvs), nil
}

func (s *lease) watch(path string, got func(string)) error {
	for r := range s.c.Watch(s.ctx, path, clientv3.WithCreatedNotify()) {
		if err := r.Err(); err != nil {
			return err
		}
		if r.Created {
			value, err := s.get(path)
			if err != nil {
				return err
			}
			got(string(value))
		}
		for _, e := range r.Events {
			got(string(e.Kv.Value))
		}
	}
	return s.ctx.Err()
}

func (s *lease) load(root string) (func(string) string, error) {
	r, err := s.c.Get(s.ctx, root+"/", clientv3.WithSerializable(), clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	values := map[string][]byte{}
	for _, kv := range r.Kvs {
		values[string(kv.Key)] = kv.Value
	}
	return func(path string) string { return string(values[path]) }, nil
}
