// SPDX-License-Identifier: Apache-2.0

package socket

import (
	"net"
	"time"
)

// Meter is a client's connection whose listener counts what the member does on it. Its
// methods are safe for concurrent use, and do not block.
type Meter interface {
	MessageReceived()
	MessageSent()

	// RequestBegan and RequestEnded enclose a read or a write. A wait for a lock or a
	// change is neither, because its length says nothing of the member.
	RequestBegan()
	RequestEnded(write bool, took time.Duration)
}

// MeterOf returns nc if that is a Meter, and otherwise one that counts nothing.
func MeterOf(nc net.Conn) Meter {
	if m, ok := nc.(Meter); ok {
		return m
	}
	return unmetered{}
}

type unmetered struct{}

func (unmetered) MessageReceived()                 {}
func (unmetered) MessageSent()                     {}
func (unmetered) RequestBegan()                    {}
func (unmetered) RequestEnded(bool, time.Duration) {}
