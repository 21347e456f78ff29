// SPDX-License-Identifier: Apache-2.0

package fault

import "sync"

// Mistake keeps the warnings about one kind of programming mistake from being
// repeated. It remembers the types or paths that this process has already
// warned about. A warning is used instead of an error if the call works as
// documented, although the result is probably not what the programmer intended.
type Mistake[K comparable] struct {
	mu     sync.Mutex // guards warned
	warned map[K]bool
}

// maxWarnings limits how many keys a Mistake remembers, and so also how many
// warnings are logged for it.
const maxWarnings = 100

// First reports whether the caller should log a warning about key. It returns
// true only the first time that it sees a key, and only for the first
// maxWarnings keys.
func (m *Mistake[K]) First(key K) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.warned[key] || len(m.warned) >= maxWarnings {
		return false
	}
	if m.warned == nil {
		m.warned = map[K]bool{}
	}
	m.warned[key] = true
	return true
}

// Forget lets the process warn again. Only tests call it.
func (m *Mistake[K]) Forget() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.warned = nil
}
