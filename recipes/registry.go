// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/hostaddr"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkpath"
)

// Registry provides service discovery. Instances register under the name of
// their service, with an address and whatever else T has, and disappear when
// they stop or crash.
//
// Layout, Curator's service discovery: BASE/SERVICE/ID, with the instance in
// Curator's JSON. The znode is ephemeral for Dynamic, has a number for
// [DynamicSequential], and is persistent for Static and Permanent. The
// directories are containers.
//
// Cost: one write to register, to update and to deregister, as for a Presence.
// Services and Instances take local reads. Watch and Changes take one local
// watch, one local read for each change, and a goroutine until they return.
//
// A listed instance has a live session, but may still not answer: see
// [Provider.Do]. A znode that is no instance never keeps the others from
// being listed. An instance whose payload does not decode as T is such a znode, so a
// caller that needs no payload should use struct{}, which ignores them all.
type Registry[T any] struct {
	_ noCopy

	Session zk.SessionSource // a *zk.Member survives expiry; with a *zk.Session a registration ends with that one
	Base    string
	Codec   Codec[Instance[T]] // default: Curator's JSON

	undecodable atomic.Pointer[sync.Map] // the paths that Instances left out last, by service; a pointer is comparable
}

const skipsUndecodable = "registry skips a znode that it cannot decode as an instance"

// NewRegistry returns the registry below base.
func NewRegistry[T any](s zk.SessionSource, base string) *Registry[T] {
	return &Registry[T]{Session: s, Base: base}
}

// Instance is a process that offers a service.
type Instance[T any] struct {
	Name       string // of the service
	ID         string // unique in the service; "" makes Register choose one
	Address    string
	Port       int // 0: none
	TLS        int // the port for TLS; 0: none
	Payload    T   // anything else; struct{} is stored as null
	Type       InstanceType
	URISpec    string    // a template such as "{scheme}://{address}:{port}", "" for none
	Enabled    bool      // a Provider only picks enabled instances: set it, unless you want to do so later, with Update
	Registered time.Time // to the millisecond; zero makes Register set the ensemble's time
}

// own returns the instance with a copy of its payload, which the caller may
// change.
func (in Instance[T]) own() Instance[T] {
	in.Payload = deepCopy(in.Payload)
	return in
}

// HostPort returns Address and Port as net.Dial and URLs need them, with an
// IPv6 address in brackets.
func (in Instance[T]) HostPort() string {
	return net.JoinHostPort(strings.Trim(in.Address, "[]"), strconv.Itoa(in.Port))
}

// InstanceType says how long an instance stays registered. The types are
// Curator's.
type InstanceType uint8

const (
	// Dynamic instances are registered as long as their process lives. The znode
	// is ephemeral, so after a crash it goes when the session has timed out. After
	// an expiry the instance is registered again. This is the default.
	Dynamic InstanceType = iota

	// DynamicSequential is Dynamic with a number after the id in the znode's name.
	// So several instances may have the same ID, and none replaces another.
	// Programs that look for the path of an id, as Curator's do, do not find them.
	DynamicSequential

	// Static instances stay until Deregister, even if their process restarts or
	// ends. The znode is persistent. A registration with the same id replaces it.
	// We never remove one whose process is gone permanently, but Curator's
	// discovery server does, after a time that you can set there.
	Static

	// Permanent is the same as Static, except for the name. It tells Curator's
	// discovery server to keep the instance, however old it becomes.
	Permanent
)

var instanceTypes = [...]string{"DYNAMIC", "DYNAMIC_SEQUENTIAL", "STATIC", "PERMANENT"}

// String names the type as Curator does.
func (t InstanceType) String() string {
	if int(t) < len(instanceTypes) {
		return instanceTypes[t]
	}
	return "unknown"
}

// mode returns the create mode for an instance of that type.
func (t InstanceType) mode() zk.CreateMode {
	switch t {
	case Dynamic:
		return zk.Ephemeral
	case DynamicSequential:
		return zk.Ephemeral | zk.Sequential
	}
	return zk.Persistent
}

// Registration is an instance that stays registered until Deregister.
type Registration[T any] struct {
	_ noCopy

	registry  *Registry[T]
	path      string
	log       *slog.Logger
	publisher publisher
	updateMu  wait.Mutex // serializes Update

	mu sync.Mutex // guards the field below
	in Instance[T]
}

// Offer registers this process as an instance that offers a service at addr,
// for as long as it lives. addr is "host:port" or "[::1]:port". It is [Registry.Register]
// with everything else filled in.
//
// A wildcard such as "[::]:8080", the address of a listener on ":8080", would
// lead each caller to its own host. Offer replaces it with this host's address on
// its default route.
func (r *Registry[T]) Offer(ctx context.Context, service, addr string, payload T) (*Registration[T], error) {
	host, port, ok := dialable(addr, hostaddr.Find)
	if !ok {
		return nil, badArgument("offer", r.Base, strconv.Quote(addr)+" is not a host:port that others can dial")
	}
	return r.Register(ctx, Instance[T]{Name: service, Address: host, Port: port, Payload: payload, Enabled: true})
}

// dialable splits addr, and replaces a wildcard with the host that findHost
// returns for it.
func dialable(addr string, findHost func(wildcard netip.Addr) netip.Addr) (host string, port int, ok bool) {
	host, text, err := net.SplitHostPort(addr)
	n, wrong := strconv.ParseUint(text, 10, 16)
	if err != nil || wrong != nil || host == "" || n == 0 {
		return "", 0, false
	}
	if ip, _ := netip.ParseAddr(host); ip.Unmap().IsUnspecified() {
		host = findHost(ip).String()
	}
	return host, int(n), true
}

// Register registers an instance, and returns once it is registered. It keeps
// it registered, with its last update, whatever happens to sessions, or
// whatever operators delete. If another instance has the same id, one
// transaction replaces it, so the service is never without it. Errors: ctx's,
// [zk.ErrBadArguments] for an invalid name or id, the codec's, and those of
// [zk.Session.Create]. After an error nothing is left registered.
func (r *Registry[T]) Register(ctx context.Context, in Instance[T]) (*Registration[T], error) {
	s, err := session(ctx, r.Session, "register", r.Base)
	if err != nil {
		return nil, err
	}
	if in.ID == "" {
		in.ID = newUUID()
	}
	if in.Registered.IsZero() {
		in.Registered = s.Now()
	}
	in.Registered = in.Registered.Truncate(time.Millisecond) // Curator's JSON stores milliseconds
	k := &Registration[T]{registry: r, path: zkpath.Join(zkpath.Join(r.Base, in.Name), in.ID), in: in.own()}
	if strings.Contains(in.Name+in.ID, "/") || int(in.Type) >= len(instanceTypes) {
		return nil, badArgument("register", k.path, "invalid instance name, id or type")
	}
	if err := zk.ValidPath(k.path); err != nil {
		return nil, err
	}
	k.log = s.Logger()
	data, err := k.encode(in)
	if err != nil {
		return nil, err
	}
	if !in.Enabled {
		s.Logger().Warn("instance registered without Enabled: no Provider will pick it", "path", k.path)
	}
	err = k.publisher.start(ctx, func() *publication {
		return &publication{
			src:     r.Session,
			op:      "registration",
			path:    k.path,
			mode:    in.Type.mode(),
			data:    data,
			replace: true,
		}
	})
	if err != nil {
		return nil, err
	}
	return k, nil
}

func (r *Registry[T]) codec() Codec[Instance[T]] {
	if r.Codec != nil {
		return r.Codec
	}
	return curatorInstances[T]{}
}

func (k *Registration[T]) encode(in Instance[T]) ([]byte, error) {
	r := k.registry
	data, err := r.codec().Encode(in)
	if err != nil {
		return nil, err
	}
	switch r.Codec.(type) {
	case nil, JSON[Instance[T]]:
		warnIfEmptyJSON(k.log, k.path, in.Payload, data)
	}
	return data, nil
}

// Instance returns the instance as it was last registered or updated.
func (k *Registration[T]) Instance() Instance[T] {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.in.own()
}

// Update changes the instance. Name, ID, Type and Registered cannot change:
// leave them out, or give the same ones. Errors: [zk.ErrBadArguments], the
// codec's, and those of [Presence.Set].
func (k *Registration[T]) Update(ctx context.Context, in Instance[T]) error {
	if err := checkContext(ctx, "update", k.path); err != nil {
		return err
	}
	if err := k.updateMu.Lock(ctx); err != nil {
		return err
	}
	defer k.updateMu.Unlock()
	was := k.Instance()
	if in.Name == "" {
		in.Name = was.Name
	}
	if in.ID == "" {
		in.ID = was.ID
	}
	if in.Registered.IsZero() {
		in.Registered = was.Registered
	}
	if in.Type == Dynamic {
		in.Type = was.Type
	}
	if in.Name != was.Name || in.ID != was.ID || in.Type != was.Type || !in.Registered.Equal(was.Registered) {
		return badArgument("update", k.path, "the update is for a different instance")
	}
	data, err := k.encode(in)
	if err != nil {
		return err
	}
	err = k.publisher.set(ctx, "update", k.path, data)
	if err == nil || zk.MaybeApplied(err) { // the publisher will still write it
		k.mu.Lock()
		defer k.mu.Unlock()
		k.in = in.own()
	}
	return err
}

// Err returns nil while the instance is registered, and otherwise says why not,
// as [Presence.Err] does.
func (k *Registration[T]) Err() error { return k.publisher.lastError() }

// Deregister removes the instance, and only that znode, whatever its type is.
// Once it has returned nil, the instance never comes back. If its member has
// stopped, an ephemeral znode is listed until the session has expired. If ctx
// is done first, it returns ctx's error, and the removal continues. Call
// Deregister again to wait for it.
func (k *Registration[T]) Deregister(ctx context.Context) error {
	if ctx == nil {
		return badArgument("deregister", k.path, "nil context")
	}
	return k.publisher.finish(ctx, "deregister")
}

// Close is [Registration.Deregister] for callers whose context is already done. It waits for
// at most 10 s, and the removal then continues in the background.
func (k *Registration[T]) Close() error {
	return closeWithin(k.publisher.lastSession(), closeTimeout, k.Deregister)
}

// Services returns the names of the services that have an instance, in byte
// order, all as of one zxid. This is what this member knows, which may be
// stale. Unlike Instances and Watch, it does not decode anything, so a znode
// there need not be an instance. It costs no message, but time and memory grow
// with the number of services, though not of instances. Errors: those of every
// read.
func (r *Registry[T]) Services(ctx context.Context) (names []string, err error) {
	s, err := session(ctx, r.Session, "services", r.Base)
	if err != nil {
		return nil, err
	}
	list, err := readChildren(ctx, s, r.Base)
	for _, z := range list {
		if z.Stat.NumChildren > 0 {
			names = append(names, zkpath.Base(z.Path))
		}
	}
	return names, err
}

// serviceDir returns the directory of a service.
func (r *Registry[T]) serviceDir(service string) (string, error) {
	if service == "" || strings.Contains(service, "/") {
		return "", badArgument("instances", r.Base, "invalid service name")
	}
	return zkpath.Join(r.Base, service), nil
}

// Instances returns the instances of a service, in the order of their znodes,
// all as of one zxid. This is what this member knows, which may be stale. It
// includes those that are not enabled. It leaves out znodes that are no
// instances, and warns once of each. It costs no message, but decodes every
// instance each time; a Provider does so only once. Errors: those of every
// read, and [zk.ErrBadArguments] for an invalid name.
func (r *Registry[T]) Instances(ctx context.Context, service string) (all []Instance[T], err error) {
	s, err := session(ctx, r.Session, "instances", r.Base)
	if err != nil {
		return nil, err
	}
	dir, err := r.serviceDir(service)
	if err != nil {
		return nil, err
	}
	list, err := readChildren(ctx, s, dir)
	bad := map[string]error{}
	for _, z := range list {
		if in, err := r.decode(z); err == nil {
			all = append(all, in)
		} else {
			bad[z.Path] = err
		}
	}
	if err == nil {
		r.warnOfNew(s.Logger(), service, bad)
	}
	return all, err
}

// warnOfNew logs the errors of the paths that the last list of service did not leave out.
func (r *Registry[T]) warnOfNew(log *slog.Logger, service string, bad map[string]error) {
	r.undecodable.CompareAndSwap(nil, &sync.Map{})
	if len(bad) == 0 {
		r.undecodable.Load().Delete(service)
		return
	}
	last, _ := r.undecodable.Load().Swap(service, bad)
	known, _ := last.(map[string]error)
	for path, err := range bad {
		if known[path] == nil {
			log.Warn(skipsUndecodable, "err", err)
		}
	}
}

// decode reads an instance; the error is a *DecodeError.
func (r *Registry[T]) decode(z zk.Znode) (in Instance[T], err error) {
	if in, err = r.codec().Decode([]byte(z.Data)); err != nil {
		return in, &DecodeError{Path: z.Path, Zxid: z.Stat.Mzxid, Err: err}
	}
	return in, nil
}
