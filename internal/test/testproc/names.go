// SPDX-License-Identifier: Apache-2.0

package testproc

import (
	"encoding/binary"
	"net"
	"strings"
)

// ServeNames starts a DNS server on a loopback address, which it returns as
// addr. The server runs until stop is called.
//
// For each query, the server calls lookUp with the name, in lower case and
// without its trailing dot, and with the record type. lookUp must return the
// data of each matching record, or false if the name does not exist.
func ServeNames(lookUp func(name string, kind uint16) ([][]byte, bool)) (addr string, stop func(), err error) {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for b := make([]byte, 512); ; {
			n, from, err := conn.ReadFrom(b)
			if err != nil {
				return
			}
			if reply := answer(b[:n], lookUp); reply != nil {
				conn.WriteTo(reply, from)
			}
		}
	}()
	return conn.LocalAddr().String(), func() { conn.Close(); <-done }, nil
}

// answer returns the DNS response to a query that has one question. It returns
// nil if the query ends before the question is complete.
func answer(query []byte, lookUp func(name string, kind uint16) ([][]byte, bool)) []byte {
	const header, after = 12, 4 // bytes before the question's name, and after it
	end, labels := header, []string(nil)
	for end < len(query) && query[end] != 0 {
		next := end + 1 + int(query[end])
		if next >= len(query) {
			return nil
		}
		labels = append(labels, string(query[end+1:next]))
		end = next
	}
	end++
	if end+after > len(query) {
		return nil
	}
	kind := binary.BigEndian.Uint16(query[end:])
	records, ok := lookUp(strings.ToLower(strings.Join(labels, ".")), kind)
	code := uint16(0x8180) // flags: a response, recursion desired and available
	if !ok {
		code |= 3
	}
	reply := append([]byte(nil), query[:2]...)
	for _, v := range [...]uint16{code, 1, uint16(len(records)), 0, 0} {
		reply = binary.BigEndian.AppendUint16(reply, v)
	}
	reply = append(reply, query[header:end+after]...)
	for _, data := range records {
		reply = append(reply, 0xc0, header) // a pointer to the name in the question
		reply = binary.BigEndian.AppendUint16(reply, kind)
		reply = append(reply, 0, 1, 0, 0, 0, 0) // class IN, and a TTL of 0 to prevent caching
		reply = append(binary.BigEndian.AppendUint16(reply, uint16(len(data))), data...)
	}
	return reply
}
