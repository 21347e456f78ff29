// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/zookeeper"
)

// startZooKeeper runs a stand-alone Apache ZooKeeper on loopback until the test ends.
func startZooKeeper(t *testing.T) *zookeeper.Server {
	t.Helper()
	zookeeper.Require(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	s, err := zookeeper.Start(ctx, zookeeper.Options{
		Properties: []string{"zookeeper.DigestAuthenticationProvider.superDigest=" + superDigest},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Stop)
	return s
}

func TestClientWorksWithZooKeeper(t *testing.T) {
	s := startZooKeeper(t)
	// RS-1
	if _, err := Open(t.Context(), ClientConfig{Servers: []string{s.Addr}}); !errors.Is(err, zk.ErrUnimplemented) {
		t.Errorf("Open: %v, want ErrUnimplemented", err)
	}
	clientSuite(t, func(*testing.T) []string { return []string{s.Addr} })
}
