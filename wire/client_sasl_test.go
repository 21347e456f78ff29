// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/zookeeper"
	"github.com/zk/zk/zktest"
)

func saslAuth(cred string) zk.Auth { return zk.Auth{Scheme: "sasl", Cred: []byte(cred)} }

// WP-80
func TestDialLogsInOnEveryConnection(t *testing.T) {
	change := func(s *Server) { s.SASL = SASL{Users: saslUsers, Required: true} }
	bubble(t, 3, zktest.Config{}, change, func(t *testing.T, e *ensemble) {
		dial := func(auth ...zk.Auth) (*Client, error) {
			return Dial(e.ctx, ClientConfig{Servers: []string{portName(0), portName(1)}, Dial: e.dialClient, Auth: auth})
		}
		for _, row := range []struct {
			auth []zk.Auth
			want zk.Code
		}{
			{[]zk.Auth{saslAuth("alice:b")}, zk.ErrAuthFailed},
			{[]zk.Auth{saslAuth("alice")}, zk.ErrBadArguments},
			{[]zk.Auth{saslAuth("alice:a"), saslAuth("bob:b")}, zk.ErrBadArguments},
		} {
			if _, err := dial(row.auth...); !errors.Is(err, row.want) {
				t.Errorf("%s: got %v, want %v", row.auth, err, row.want)
			}
		}
		first, err := dial(zk.Auth{Scheme: "digest", Cred: []byte("u:p")}, saslAuth("alice:a"))
		must(t, err)
		defer first.Close()
		later, err := dial()
		must(t, err)
		defer later.Close()
		must(t, later.AddAuth(e.ctx, saslAuth("alice:a"), saslAuth("alice:a")))
		if err := later.AddAuth(e.ctx, saslAuth("bob:b")); !errors.Is(err, zk.ErrBadArguments) {
			t.Errorf("a second user: %v, want ErrBadArguments", err)
		}
		acl := zk.ACL{Perm: zk.PermAll, Scheme: "sasl", ID: "alice"}
		_, err = first.Do(e.ctx, OpCreate("/a", nil, 0).WithACL(acl))
		must(t, err)
		for _, s := range e.servers {
			s.registry.endConns(errShutdown)
		}
		for _, c := range []*Client{first, later} {
			must(t, c.Sync(e.ctx))
			_, _, err := c.Get(e.ctx, "/a")
			must(t, err)
		}
	})
}

func TestDialFailsWhereThereIsNoSASL(t *testing.T) {
	bubble(t, 1, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		cfg := ClientConfig{Servers: []string{portName(0)}, Dial: e.dialClient, Auth: []zk.Auth{saslAuth("alice:a")}}
		if _, err := Dial(e.ctx, cfg); !errors.Is(err, errNoSASL) {
			t.Error(err)
		}
	})
}

func TestDialLogsInToZooKeeper(t *testing.T) {
	t.Parallel()
	zookeeper.Require(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	jaas := filepath.Join(t.TempDir(), "jaas.conf")
	must(t, os.WriteFile(jaas, []byte(`Server { org.apache.zookeeper.server.auth.DigestLoginModule required
		user_alice="a:1" user_zoë="pässword" user_euro="€"; };`), 0o600))
	s, err := zookeeper.Start(ctx, zookeeper.Options{Properties: []string{
		"java.security.auth.login.config=" + jaas, "zookeeper.sessionRequireClientSASLAuth=true",
		"zookeeper.authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
	}})
	must(t, err)
	defer s.Stop()
	dial := func(cred string) (*Client, error) {
		return Dial(ctx, ClientConfig{Servers: []string{s.Addr}, Auth: []zk.Auth{saslAuth(cred)}})
	}
	if _, err := dial("alice:wrong"); !errors.Is(err, errWrongPassword) {
		t.Errorf("a wrong password: %v, want errWrongPassword", err)
	}
	for user, password := range map[string]string{"alice": "a:1", "zoë": "pässword", "euro": "€"} {
		c, err := dial(user + ":" + password)
		must(t, err)
		defer c.Close()
		// WP-35
		if _, err := c.Do(ctx, OpAdvanceSequence("/", 1)); !errors.Is(err, zk.ErrMarshalling) {
			t.Errorf("ZooKeeper has no such operation, and says %v; want ErrMarshalling", err)
		}
		if ids, err := c.Identities(ctx); !slices.Contains(ids, zk.Identity{Scheme: "sasl", ID: user}) {
			t.Errorf("%s is %v: %v, want its sasl identity among them", user, ids, err)
		}
	}
}
