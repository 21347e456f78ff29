// SPDX-License-Identifier: Apache-2.0

package recipes

// Keys returns how many keys k remembers.
func (k *KeyedLock) Keys() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.keys)
}

// SchedulerKey is the context key for a model of Go's scheduler in Work.
type SchedulerKey = schedulerKey
