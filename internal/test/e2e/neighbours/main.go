// SPDX-License-Identifier: Apache-2.0

// Neighbours is a test program that uses zk together with serf and memberlist
// in one binary. It starts a serf agent and a zk member for each address in its
// arguments. The members discover each other through serf, and the program
// fails unless they form a single ensemble.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(addrs []string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var seeds []string
	var members []*zk.Member
	for _, addr := range addrs {
		agent, err := gossip(addr)
		if err != nil {
			return err
		}
		defer agent.Shutdown()
		if _, err := agent.Join(seeds, false); err != nil {
			return err
		}
		seeds = append(seeds, agent.Memberlist().LocalNode().Address())
		alive := discover.Func(func(context.Context) (addrs []string, _ error) {
			for _, m := range agent.Members() {
				if m.Status == serf.StatusAlive {
					addrs = append(addrs, m.Tags["zk"])
				}
			}
			return addrs, nil
		})
		m, err := zk.Open(ctx, zk.Config{Addr: addr, Discover: alive})
		if err != nil {
			return err
		}
		defer m.Close()
		members = append(members, m)
	}
	created := 0
	for _, m := range members {
		s, err := m.Session(ctx)
		if err != nil {
			return err
		}
		switch _, err := s.Create(ctx, "/here", nil, zk.Persistent); {
		case err == nil:
			created++
		case !errors.Is(err, zk.ErrNodeExists):
			return err
		}
	}
	if created != 1 {
		return fmt.Errorf("%d instances created the znode, so they are not one ensemble", created)
	}
	return nil
}

// gossip starts a serf agent that announces addr, the address of a zk member,
// in its tag "zk".
func gossip(addr string) (*serf.Serf, error) {
	quiet := log.New(io.Discard, "", 0)
	list := memberlist.DefaultLocalConfig()
	list.BindAddr, list.BindPort, list.AdvertisePort, list.Logger = "127.0.0.1", 0, 0, quiet
	conf := serf.DefaultConfig()
	conf.NodeName, conf.Tags, conf.MemberlistConfig, conf.Logger = addr, map[string]string{"zk": addr}, list, quiet
	return serf.Create(conf)
}
