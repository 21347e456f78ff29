// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"fmt"
	"strings"
	"testing"

	"github.com/zk/zk"
)

// The client restores more watches than fit one request (WT-30).
func TestClientRestoresWatchesInBatches(t *testing.T) {
	m := member(t, zk.Config{})
	s := &Server{Member: m}
	addr := serve(t, s)
	way := newGate()
	ctx, c := newTestClient(t, ClientConfig{Servers: []string{addr}, Dial: way.dial})
	long := strings.Repeat("x", 1000)
	const n = 600
	var born []<-chan zk.Event
	for i := range n {
		_, _, ch, err := c.ExistsW(ctx, fmt.Sprintf("/%s-%d", long, i))
		must(t, err)
		born = append(born, ch)
	}
	way.block()
	for _, sc := range s.registry.listConns() {
		sc.nc.Close()
	}
	awaitSuspended(t, ctx, c)
	way.unblock()
	must(t, c.Ping(ctx))
	for i := range n {
		path := fmt.Sprintf("/%s-%d", long, i)
		_, err := c.Create(ctx, path, nil, zk.Persistent)
		must(t, err)
		wantEvent(t, ctx, born[i], zk.EventCreated, path)
	}
}

// The server sends one event for several kinds of watch on a path, and the
// client delivers it to the right ones (WT-6, WT-13, WT-16).
func TestClientRoutesEventsByWatchKind(t *testing.T) {
	addr := serve(t, &Server{Member: member(t, zk.Config{})})
	ctx, c := newTestClient(t, ClientConfig{Servers: []string{addr}})
	_, err := c.Create(ctx, "/x", nil, zk.Persistent)
	must(t, err)
	tree, err := c.Watch(ctx, "/", zk.WatchSubtree)
	must(t, err)
	node, err := c.Watch(ctx, "/x", zk.WatchNode)
	must(t, err)
	_, _, children, err := c.ChildrenW(ctx, "/x")
	must(t, err)
	_, _, data, err := c.GetW(ctx, "/x")
	must(t, err)
	_, _, again, err := c.ExistsW(ctx, "/x")
	must(t, err)
	_, err = c.Create(ctx, "/x/k", nil, zk.Persistent)
	must(t, err)
	_, err = c.Set(ctx, "/x", nil, -1)
	must(t, err)
	wantEvent(t, ctx, children, zk.EventChildren, "/x")
	wantEvent(t, ctx, data, zk.EventChanged, "/x")
	wantEvent(t, ctx, again, zk.EventChanged, "/x")
	wantEvent(t, ctx, node.Events(), zk.EventChildren, "/x")
	wantEvent(t, ctx, node.Events(), zk.EventChanged, "/x")
	wantEvent(t, ctx, tree.Events(), zk.EventCreated, "/x/k") // and not that /x has another child
	wantEvent(t, ctx, tree.Events(), zk.EventChanged, "/x")
}

// A read that sets a watch races with a change, and must either return the
// change or report it (CG-13). An event must not overtake the reply that sets
// its watch (WT-20).
func TestClientMissesNoChange(t *testing.T) {
	m := member(t, zk.Config{})
	addr := serve(t, &Server{Member: m})
	ctx, c := newTestClient(t, ClientConfig{Servers: []string{addr}})
	writer, err := m.NewSession(ctx, zk.SessionConfig{})
	must(t, err)
	_, err = writer.Create(ctx, "/x", nil, zk.Persistent)
	must(t, err)
	before, after := 0, 0
	for i := range int32(1000) {
		set := make(chan error, 1)
		go func() { _, err := writer.Set(ctx, "/x", nil, i); set <- err }()
		_, st, ch, err := c.GetW(ctx, "/x")
		must(t, err)
		if st.Version == i { // the read was too early, so an event must follow
			before++
			wantEvent(t, ctx, ch, zk.EventChanged, "/x")
			must(t, <-set)
			continue
		}
		after++
		must(t, <-set)
		select {
		case ev := <-ch:
			t.Fatalf("event for a change that was already read: %+v", ev)
		default:
		}
		must(t, c.RemoveWatches(ctx, "/x", zk.WatchTypeData))
	}
	t.Logf("%d reads before the change, %d after it", before, after)
}
