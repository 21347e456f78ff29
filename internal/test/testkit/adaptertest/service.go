// SPDX-License-Identifier: Apache-2.0

package adaptertest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/recipes"
)

// Service is the fixture for testing a service discovery adapter. The service's
// servers register in the registry Servers, and its callers look them up in the
// registry Callers.
type Service struct {
	*Ensemble
	Servers, Callers *recipes.Registry[struct{}]

	// Each adapter's tests implement the following functions with that adapter.
	Start func(name string)                 // starts a server, and registers it in Servers
	Call  func() (server string, err error) // makes one call, and returns the name of the server
	Load  func() (stop func())              // keeps making calls until stopped; none may fail
}

// NewService returns a Service whose servers and callers both use member 0,
// either directly or as its clients.
func NewService(e *Ensemble) Service {
	servers, callers := e.Instance("servers", 0), e.Instance("callers", 0)
	return Service{Ensemble: e, Servers: Registry(servers), Callers: Registry(callers)}
}

// Registry returns the test's service registry, accessed through the given
// instance.
func Registry(instance zk.SessionSource) *recipes.Registry[struct{}] {
	return recipes.NewRegistry[struct{}](instance, "/services")
}

// Spread makes four calls for each of the named servers, and fails the test
// unless the calls are spread evenly over those servers.
func (s *Service) Spread(names ...string) {
	s.T.Helper()
	_, err := s.Call() // sets up the connections, and is not counted
	testkit.Must(s.T, err)
	got := map[string]int{}
	for range 4 * len(names) {
		name, err := s.Call()
		testkit.Must(s.T, err)
		got[name]++
	}
	for _, name := range names {
		if got[name] != 4 {
			s.T.Fatalf("the calls went to %v, want 4 each for %v", got, names)
		}
	}
}

// CheckExpiry checks that no call through an adapter fails when the sessions of
// the caller and of a server expire. The function adapt must return the Service
// with its Start, Call and Load functions set.
func CheckExpiry(t *testing.T, adapt func(Service) *Service) {
	Run(t, 1, func(e *Ensemble) {
		s := adapt(NewService(e))
		s.Start("expiring")
		expiring := s.Servers
		steady, err := e.Member(0).NewSession(e.Ctx, zk.SessionConfig{})
		testkit.Must(e.T, err)
		s.Servers = Registry(steady)
		s.Start("steady")
		stopLoad := s.Load()
		e.ExpireSessions(s.Callers.Session, expiring.Session)
		s.Servers = expiring
		s.Start("new")
		time.Sleep(time.Second)
		stopLoad()
		s.Spread("expiring", "steady", "new")
	})
}

// CheckRefusal checks how an adapter behaves while an ACL forbids reading the
// registry. At first, a call must fail with an error that contains the text of
// zk.ErrNoAuth. Calls must succeed once the ACL allows reading again. If
// reading is then forbidden a second time, the caller must keep calling the
// servers that it already knows.
func CheckRefusal(t *testing.T, adapt func(Service) *Service) {
	Run(t, 1, func(e *Ensemble) {
		s := adapt(NewService(e))
		s.Start("a")
		services, err := s.Servers.Services(e.Ctx)
		testkit.Must(e.T, err)
		allow := func(perm zk.Perm, pause time.Duration) {
			acl := []zk.ACL{{Perm: perm, Scheme: "world", ID: "anyone"}}
			_, err := e.SessionOf(e.Member(0)).SetACL(e.Ctx, "/services/"+services[0], acl, zk.AnyVersion)
			testkit.Must(e.T, err)
			time.Sleep(pause)
		}
		allow(zk.PermAll&^zk.PermRead, time.Minute)
		if _, err := s.Call(); err == nil || !strings.Contains(err.Error(), zk.ErrNoAuth.Error()) {
			e.T.Errorf("got %v, want the text of ErrNoAuth", err)
		}
		s.Start("b")
		allow(zk.PermAll, time.Minute)
		s.Spread("a", "b")
		allow(zk.PermAll&^zk.PermRead, time.Second)
		s.Spread("a", "b")
	})
}

// CheckFleet is like [CheckExpiry], but runs a server on each instance of a
// [Fleet]. The instance with the index Slow, which has a slow link, sends calls
// to those servers. None of the calls may fail while [Fleet.Flap] stalls the
// link of another instance.
func CheckFleet(t *testing.T, adapt func(Service) *Service) {
	RunFleet(t, func(f *Fleet) {
		s := adapt(Service{Ensemble: f.Ensemble, Callers: Registry(f.Instances[Slow])})
		var names []string
		for i, instance := range f.Instances {
			s.Servers, names = Registry(instance), append(names, fmt.Sprint("s", i))
			s.Start(names[i])
		}
		stopLoad := s.Load()
		f.Flap()
		time.Sleep(10 * time.Second) // lets the caller learn that the server has registered again
		stopLoad()
		s.Spread(names...)
	})
}
