// SPDX-License-Identifier: Apache-2.0

package socket

import (
	"net"
	"time"
)

// Meter is implemented by a client connection whose listener keeps statistics.
// The member calls these methods to report the messages and requests that it
// handles on the connection. The methods are safe for concurrent use, and do
// not block.
type Meter interface {
	MessageReceived()
	MessageSent()

	// RequestBegan and RequestEnded are called before and after each read or
	// write request. They are not called for a request that waits for a lock or
	// for a change, because the duration of such a wait says nothing about the
	// member's performance.
	RequestBegan()
	RequestEnded(write bool, took time.Duration)
}

// MeterOf returns nc as a Meter if nc implements the interface, and otherwise a
// Meter that does nothing.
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
