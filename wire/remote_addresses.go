// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"

	"github.com/zk/zk/discover"
)

// addressBook finds the servers of one Remote. It also knows which host names
// to expect in their certificates.
type addressBook struct {
	sources []source

	mu        sync.Mutex // guards byAddress, and the fields found and failed of each source
	byAddress bool       // the last certificate was for the host of the address, not for a source's name
}

// source is one entry of Servers or of discover.Names, or another Discovery.
type source struct {
	name   string // "" for another Discovery
	lookUp func(context.Context) ([]string, error)
	found  []string // the addresses from the last lookup that worked
	failed bool     // a later one has not
}

func newAddressBook(cfg *ClientConfig) (*addressBook, error) {
	if (len(cfg.Servers) == 0) == (cfg.Discover == nil) {
		return nil, errors.New("set either Servers or Discover")
	}
	b := &addressBook{}
	for _, addr := range cfg.Servers {
		b.sources = append(b.sources, source{name: addr, found: []string{addr}})
	}
	if cfg.Discover == nil {
		return b, nil
	}
	lookUp, err := cfg.Discover.Gathering()
	if err != nil {
		return nil, fmt.Errorf("ClientConfig.Discover: %w", err)
	}
	names, ok := cfg.Discover.(discover.Names)
	if !ok {
		b.sources = []source{{lookUp: lookUp}}
	}
	for name := range strings.FieldsSeq(string(names)) {
		if lookUp, err = discover.Names(name).Gathering(); err != nil {
			return nil, fmt.Errorf("ClientConfig.Discover: %w", err)
		}
		b.sources = append(b.sources, source{name: name, lookUp: lookUp, found: []string{name}})
	}
	return b, nil
}

// servers looks up all sources, and returns their addresses. If a name cannot
// be resolved, its lookup returns the name itself. That source then keeps the
// addresses that it had.
func (b *addressBook) servers(ctx context.Context) ([]string, error) {
	for i := range b.sources {
		s := &b.sources[i]
		var found []string
		if s.lookUp != nil {
			var err error
			if found, err = s.lookUp(ctx); err != nil {
				return nil, err
			}
		}
		b.mu.Lock()
		if len(found) > 0 && !slices.Equal(found, []string{s.name}) {
			s.found, s.failed = slices.Clone(found), false
		} else {
			s.failed = !slices.Equal(s.found, []string{s.name})
		}
		b.mu.Unlock()
	}
	return b.addresses(), nil
}

// addresses returns what the sources have found so far.
func (b *addressBook) addresses() (addrs []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, s := range b.sources {
		addrs = append(addrs, s.found...)
	}
	return addrs
}

// onlyRemembers reports whether no source has addr from its last lookup.
func (b *addressBook) onlyRemembers(addr string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !slices.ContainsFunc(b.sources, func(s source) bool { return !s.failed && slices.Contains(s.found, addr) })
}

// certificateNames returns the names that the certificate at addr may have, the
// likeliest first. An address that no source has found was announced by a
// member, and may have the name of any source.
func (b *addressBook) certificateNames(addr string) (names []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	learned := !slices.ContainsFunc(b.sources, func(s source) bool { return slices.Contains(s.found, addr) })
	for _, s := range b.sources {
		if host, _, err := net.SplitHostPort(s.name); err == nil && (learned || slices.Contains(s.found, addr)) {
			names = append(names, host)
		}
	}
	if host, _, err := net.SplitHostPort(addr); err == nil && b.byAddress {
		names = slices.Insert(names, 0, host)
	} else if err == nil {
		names = append(names, host)
	}
	return names
}

// connectTLS calls connect with the likeliest name for the certificate at addr.
// If the certificate has another acceptable name, it connects again with that
// one. Package tls thus still does all the checks.
func (b *addressBook) connectTLS(addr string, connect func(name string) (net.Conn, error)) (net.Conn, error) {
	names := b.certificateNames(addr)
	if len(names) == 0 {
		return connect("")
	}
	nc, err := connect(names[0])
	wrong, ok := errors.AsType[x509.HostnameError](err)
	if !ok {
		return nc, err
	}
	for _, name := range names[1:] {
		if wrong.Certificate.VerifyHostname(name) == nil {
			host, _, _ := net.SplitHostPort(addr)
			b.mu.Lock()
			b.byAddress = name == host
			b.mu.Unlock()
			return connect(name)
		}
	}
	return nil, err
}
