// SPDX-License-Identifier: Apache-2.0

package adaptertest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testkit"
	"github.com/zk/zk/recipes"
)

// Service has the registries of a service's servers and of its callers.
type Service struct {
	*Ensemble
	Servers, Callers *recipes.Registry[struct{}]

	// An adapter's tests set these.
	Start func(name string)                 // runs a server, and registers it in Servers
	Call  func() (server string, err error) // returns who has answered
	Load  func() (stop func())              // keeps calling, and no call may fail
}

// NewService returns a service whose servers and callers are at member 0.
func NewService(e *Ensemble) Service {
	servers, callers := e.Instance("servers", 0), e.Instance("callers", 0)
	return Service{Ensemble: e, Servers: Registry(servers), Callers: Registry(callers)}
}

// Registry returns the registry as an instance sees it.
func Registry(instance zk.SessionSource) *recipes.Registry[struct{}] {
	return recipes.NewRegistry[struct{}](instance, "/services")
}

// Spread checks that calls go to the named servers, and equally often.
func (s *Service) Spread(names ...string) {
	s.T.Helper()
	_, err := s.Call() // the first call connects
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

// CheckExpiry checks that no call fails when the sessions of the caller and of a
// server expire. adapt sets the functions of a Service.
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

// CheckRefusal checks that a call names the refusal of an ACL, and succeeds once that is over.
// A caller that knows its servers keeps calling them during the next refusal.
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

// CheckFleet is CheckExpiry with a server on each instance of a Fleet, of which one
// flaps. The caller is on the slow link.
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
		time.Sleep(10 * time.Second) // until the caller has heard of the new registration
		stopLoad()
		s.Spread(names...)
	})
}
