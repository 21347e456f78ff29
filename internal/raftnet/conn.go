// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/load"
	"github.com/zk/zk/internal/socket"
)

// The handshake:
//
//	dialler   magic, version, class, identity
//	acceptor  magic, version, identity, verdict
//	dialler   verdict
//
// An identity has its length (uint16) in front. A verdict is one byte, zero
// to accept, else followed by the reason with its length (uint16) in front. From
// 2 on the byte is 2 plus an index into Config.Causes.
// After a refusal both ends close.
const (
	magic   = 0xd2 // neither text nor the start of TLS
	version = 1

	tlsAlert     = 0x15 // how records of TLS begin
	tlsHandshake = 0x16

	classRaft  = 1 // carries raft's RPCs
	classCalls = 2 // carries all other calls

	maxIdentityString = 255
	maxIdentity       = 4*(2+maxIdentityString) + binary.MaxVarintLen64
	maxReason         = 512
)

// Kinds and status bytes of frames.
const (
	kindReserved = 0xf0 // this kind and all higher ones are reserved for raft

	kindAppendEntries   = 0xf0
	kindRequestVote     = 0xf1
	kindRequestPreVote  = 0xf2
	kindInstallSnapshot = 0xf3
	kindTimeoutNow      = 0xf4

	statusOK      = 0
	statusError   = 1 // the body is a text
	statusOngoing = 2 // not done yet: keep sending, or keep waiting
)

const (
	frameHeader = 5
	// chunkSize bounds what is allocated ahead of arriving bytes, and what is
	// sent under one deadline.
	chunkSize      = 1 << 20
	maxSingleWrite = 16 << 10 // header and body in one write, up to here
	maxText        = 1024     // of a RemoteError
)

// errViolation marks a peer's violation of the protocol.
var errViolation = errors.New("raftnet: protocol violation")

// errTLS is what a member without TLS finds at the other end of a connection.
var errTLS = errors.New("raftnet: the peer uses TLS, so give this member its secret or a certificate")

// past is a deadline that ends I/O under way.
var past = time.Unix(1, 0)

// Identity is what each end of a connection says about itself.
type Identity struct {
	Cluster     string // the ensemble; empty while not known
	ID          string // the member
	Storage     string // random, as old as the member's data directory
	Incarnation uint64 // grows with each start of the member
	Addr        string // where the member says it can be reached
}

func appendIdentity(b []byte, id Identity) []byte {
	b = codec.AppendString(b, id.Cluster)
	b = codec.AppendString(b, id.ID)
	b = codec.AppendString(b, id.Storage)
	b = codec.AppendUvarint(b, id.Incarnation)
	return codec.AppendString(b, id.Addr)
}

func decodeIdentity(b []byte) (Identity, error) {
	r := codec.NewReader(b)
	id := Identity{Cluster: r.String(), ID: r.String(), Storage: r.String(), Incarnation: r.Uvarint(), Addr: r.String()}
	if err := r.Done(); err != nil {
		return Identity{}, fmt.Errorf("%w: identity: %w", errViolation, err)
	}
	if err := id.check(); err != nil {
		return Identity{}, fmt.Errorf("%w: %w", errViolation, err)
	}
	return id, nil
}

func (id Identity) check() error {
	if id.ID == "" {
		return errors.New("identity without id")
	}
	if max(len(id.Cluster), len(id.ID), len(id.Storage), len(id.Addr)) > maxIdentityString {
		return errors.New("identity too long")
	}
	return nil
}

// A connection carries calls between two members. One goroutine uses it at a time,
// but any may call close.
type connection struct {
	conn   net.Conn
	in     *bufio.Reader
	class  byte
	remote Identity
	closed atomic.Bool
	load   *load.Meter // stretches the wait for a response

	arriving func(kind byte, a Arrival) // hears of a frame that comes in pieces; may be nil

	out           []byte    // reused for what is sent
	answered      bool      // has carried a response
	wasIdle       bool      // has been idle in a pool
	responseBegun bool      // a byte of the response to the present call has come
	spoiled       bool      // a canceled context may still set a deadline
	idleSince     time.Time // when it last came into a pool
	provenBy      time.Time // see Net.unproven; zero once the peer is known as the member
}

func newConn(conn net.Conn) *connection {
	conn = socket.Guard(conn)
	return &connection{conn: conn, in: bufio.NewReader(conn)}
}

func (cn *connection) close() {
	if cn.closed.CompareAndSwap(false, true) {
		socket.Abort(cn.conn)
	}
}

// dialHandshake is the dialler's handshake.
func (n *Net) dialHandshake(ctx context.Context, cn *connection, want string) error {
	if err := handshakeTLS(ctx, cn.conn); err != nil {
		return err
	}
	local := n.cfg.Local()
	if err := local.check(); err != nil {
		return err
	}
	cn.out = sized(append(cn.out[:0], magic, version, cn.class), func(b []byte) []byte {
		return appendIdentity(b, local)
	})
	if _, err := cn.conn.Write(cn.out); err != nil {
		return err
	}
	var err error
	if cn.remote, err = cn.readHello(nil); err != nil {
		return err
	}
	if err := n.readVerdict(cn); err != nil {
		return err
	}
	rejection := n.checkPeer(cn, local)
	if rejection == nil && want != "" && cn.remote.ID != want {
		rejection = &IdentityError{Want: want, Claimed: cn.remote.ID, Problem: "another member"}
	}
	if rejection == nil && want != "" {
		rejection = n.cfg.CheckPeer(cn.remote)
	}
	if rejection == nil { // before the verdict, because the peer may act on that at once
		n.cfg.Met(cn.remote, true)
	}
	if _, err := cn.conn.Write(n.appendVerdict(cn.out[:0], rejection)); err != nil && rejection == nil {
		return err
	}
	return rejection
}

// acceptHandshake is the acceptor's handshake. It calls enter last, to reserve
// room for the connection.
func (n *Net) acceptHandshake(ctx context.Context, cn *connection, enter func() error) error {
	if err := handshakeTLS(ctx, cn.conn); err != nil {
		return err
	}
	var err error
	if cn.remote, err = cn.readHello(&cn.class); err != nil {
		return err
	}
	local := n.cfg.Local()
	if err := local.check(); err != nil {
		return err
	}
	rejection := n.checkPeer(cn, local)
	if rejection == nil && cn.class == classRaft && cn.remote.ID == local.ID {
		rejection = &IdentityError{Claimed: cn.remote.ID, Problem: "that is this member"}
	}
	if rejection == nil {
		rejection = enter()
	}
	cn.out = sized(append(cn.out[:0], magic, version), func(b []byte) []byte { return appendIdentity(b, local) })
	cn.out = n.appendVerdict(cn.out, rejection)
	if _, err := cn.conn.Write(cn.out); err != nil && rejection == nil {
		return err
	}
	if rejection != nil {
		return rejection
	}
	return n.readVerdict(cn)
}

// handshakeTLS completes TLS, if that is what conn is.
func handshakeTLS(ctx context.Context, conn net.Conn) error {
	if c, ok := conn.(interface{ HandshakeContext(context.Context) error }); ok {
		return c.HandshakeContext(ctx)
	}
	return nil
}

// checkPeer returns the reason to reject the peer of cn, or nil.
func (n *Net) checkPeer(cn *connection, local Identity) error {
	if c, ok := cn.conn.(interface{ ConnectionState() tls.ConnectionState }); ok {
		if err := checkCertificate(c.ConnectionState(), cn.remote.ID); err != nil {
			n.refusals.Add(1)
			return err
		}
	}
	if err := n.cfg.Admit(cn.remote); err != nil {
		return err
	}
	if local.Cluster != "" && cn.remote.Cluster != "" && local.Cluster != cn.remote.Cluster {
		return &IdentityError{
			Claimed: cn.remote.ID,
			Problem: fmt.Sprintf("belongs to cluster %q, not %q", cn.remote.Cluster, local.Cluster),
		}
	}
	return nil
}

// checkCertificate checks that the other end's certificate bears its id, exactly, as
// a DNS name or as the URI zk://id, or as the path of a URI, zk:///id, which
// can hold every id. Whether to trust the certificate is for the TLS
// configuration to say.
func checkCertificate(state tls.ConnectionState, id string) error {
	if len(state.PeerCertificates) == 0 {
		return &IdentityError{Claimed: id, Problem: "shows no certificate"}
	}
	leaf := state.PeerCertificates[0]
	if slices.Contains(leaf.DNSNames, id) {
		return nil
	}
	for _, u := range leaf.URIs {
		bare := u.Scheme == "zk" && u.User == nil && u.Opaque == "" && u.RawQuery == "" && u.Fragment == ""
		if bare && (u.Host == id && u.Path == "" || u.Host == "" && u.Path == "/"+id) {
			return nil
		}
	}
	uri := url.URL{Scheme: "zk", Path: "/" + id}
	return &IdentityError{
		Claimed: id,
		Problem: "its certificate is for another id: it needs this one as a DNS name, or the URI " + uri.String(),
	}
}

// isRejection reports whether err means that one of the two ends refused.
func isRejection(err error) bool {
	var refused *RefusedError
	var identity *IdentityError
	return errors.As(err, &refused) || errors.As(err, &identity)
}

// readHello reads the other end's announcement, with the class if that is
// wanted.
func (cn *connection) readHello(class *byte) (Identity, error) {
	var head [2]byte
	if _, err := io.ReadFull(cn.in, head[:]); err != nil {
		return Identity{}, err
	}
	switch {
	case head[0] == tlsAlert || head[0] == tlsHandshake:
		return Identity{}, errTLS
	case head[0] != magic:
		return Identity{}, fmt.Errorf("%w: not a member", errViolation)
	}
	if head[1] != version {
		return Identity{}, fmt.Errorf("%w: version %d, not %d", errViolation, head[1], version)
	}
	if class != nil {
		c, err := cn.in.ReadByte()
		if err != nil {
			return Identity{}, unexpectedEOF(err)
		}
		if c != classRaft && c != classCalls {
			return Identity{}, fmt.Errorf("%w: class %d", errViolation, c)
		}
		*class = c
	}
	b, err := cn.readSized(maxIdentity)
	if err != nil {
		return Identity{}, err
	}
	return decodeIdentity(b)
}

// readVerdict returns why we are refused, or nothing if we are not.
func (n *Net) readVerdict(cn *connection) error {
	v, err := cn.in.ReadByte()
	if err != nil {
		return unexpectedEOF(err)
	}
	if v == 0 {
		return nil
	}
	b, err := cn.readSized(maxReason)
	if err != nil {
		return err
	}
	refused := &RefusedError{ID: cn.remote.ID, Reason: string(b)}
	if len(b) == 0 {
		refused.Reason = "no reason given"
	}
	if i := int(v) - 2; i >= 0 && i < len(n.cfg.Causes) {
		refused.Cause = n.cfg.Causes[i]
	}
	return refused
}

func (n *Net) appendVerdict(b []byte, rejection error) []byte {
	if rejection == nil {
		return append(b, 0)
	}
	v := byte(1)
	for i, cause := range n.cfg.Causes {
		if errors.Is(rejection, cause) {
			v = byte(i + 2)
			break
		}
	}
	return sized(append(b, v), func(b []byte) []byte { return append(b, clip(rejection.Error(), maxReason)...) })
}

// readSized reads a uint16 and as many bytes.
func (cn *connection) readSized(limit int) ([]byte, error) {
	var head [2]byte
	if _, err := io.ReadFull(cn.in, head[:]); err != nil {
		return nil, unexpectedEOF(err)
	}
	size := int(binary.BigEndian.Uint16(head[:]))
	if size > limit {
		return nil, fmt.Errorf("%w: %d bytes where %d are allowed", errViolation, size, limit)
	}
	b := make([]byte, size)
	if _, err := io.ReadFull(cn.in, b); err != nil {
		return nil, unexpectedEOF(err)
	}
	return b, nil
}

// sized appends what add appends, with its length as a uint16 in front.
func sized(b []byte, add func([]byte) []byte) []byte {
	at := len(b)
	b = add(append(b, 0, 0))
	binary.BigEndian.PutUint16(b[at:], uint16(len(b)-at-2))
	return b
}

// call sends a request, unless written is set, and reads the response. A
// timeout above zero bounds each period without progress; otherwise ctx is the
// only bound.
func (cn *connection) call(
	ctx context.Context, timeout time.Duration, kind byte, req []byte, limit int, written bool,
) ([]byte, error) {
	cn.responseBegun = false
	cn.setDeadline(timeout)
	defer cn.bindContext(ctx)()
	if !written {
		if err := cn.writeFrame(timeout, kind, req); err != nil {
			return nil, err
		}
	}
	if timeout > 0 && len(req) > maxSingleWrite { // writing it may have taken long
		cn.conn.SetReadDeadline(time.Now().Add(timeout))
	}
	if err := cn.awaitResponse(ctx, timeout); err != nil {
		return nil, err
	}
	status, resp, err := cn.readResponse(timeout, limit)
	if err != nil {
		return nil, err
	}
	if status != statusOK {
		return nil, fmt.Errorf("%w: status %d", errViolation, status)
	}
	cn.answered = true
	return resp, nil
}

// awaitResponse waits for the first byte, and moves the deadline while the load explains
// the wait. Giving up would cost the connection just when a dial is slowest.
func (cn *connection) awaitResponse(ctx context.Context, timeout time.Duration) error {
	for due := time.Now().Add(timeout); ; {
		_, err := cn.in.Peek(1)
		if timeout == 0 || !timedOut(err) {
			return err
		}
		left := cn.load.Stretch(time.Until(due))
		cn.conn.SetReadDeadline(time.Now().Add(left))
		if left <= 0 || ctx.Err() != nil { // checked last, because bindContext's deadline may be overwritten
			return err
		}
	}
}

// bindContext makes I/O on cn fail once ctx is done, until the returned function
// is called.
func (cn *connection) bindContext(ctx context.Context) func() {
	if ctx.Done() == nil {
		return func() {}
	}
	stop := context.AfterFunc(ctx, func() { cn.conn.SetDeadline(past) })
	return func() {
		if !stop() {
			cn.spoiled = true
		}
	}
}

func (cn *connection) setDeadline(timeout time.Duration) {
	if timeout > 0 {
		cn.conn.SetDeadline(time.Now().Add(timeout))
	} else {
		cn.conn.SetDeadline(time.Time{})
	}
}

// readResponse reads a response of status OK or Ongoing. An error response
// becomes a RemoteError.
func (cn *connection) readResponse(timeout time.Duration, limit int) (byte, []byte, error) {
	status, body, err := cn.readFrame(timeout, max(limit, maxText), &cn.responseBegun)
	if err != nil {
		return 0, nil, err
	}
	switch status {
	case statusOK, statusOngoing:
		return status, body, nil
	case statusError:
		cn.answered = true
		return 0, nil, &RemoteError{Text: clip(string(body), maxText)}
	}
	return 0, nil, fmt.Errorf("%w: status %d", errViolation, status)
}

// writeFrame sends a request or response. With a timeout, each chunk of a large
// one has that long.
func (cn *connection) writeFrame(timeout time.Duration, kind byte, body []byte) error {
	cn.out = binary.BigEndian.AppendUint32(cn.out[:0], uint32(len(body)))
	cn.out = append(cn.out, kind)
	k := min(len(body), maxSingleWrite)
	cn.out = append(cn.out, body[:k]...)
	if _, err := cn.conn.Write(cn.out); err != nil {
		return err
	}
	for chunk := range slices.Chunk(body[k:], chunkSize) {
		if timeout > 0 {
			cn.conn.SetWriteDeadline(time.Now().Add(timeout))
		}
		if _, err := cn.conn.Write(chunk); err != nil {
			return err
		}
	}
	return nil
}

// readFrame reads a request or response. It allocates as bytes arrive, and does
// not trust the announced size. A timeout bounds each wait for more bytes.
func (cn *connection) readFrame(timeout time.Duration, limit int, heard *bool) (byte, []byte, error) {
	var head [frameHeader]byte
	if _, err := cn.in.Peek(1); err != nil {
		return 0, nil, err
	}
	if heard != nil {
		*heard = true
	}
	if _, err := io.ReadFull(cn.in, head[:]); err != nil {
		return 0, nil, unexpectedEOF(err)
	}
	kind, size := head[4], uint64(binary.BigEndian.Uint32(head[:]))
	if size > uint64(limit) {
		return 0, nil, fmt.Errorf("%w: frame of %d bytes where %d are allowed", errViolation, size, limit)
	}
	var body []byte
	var began time.Time
	for at := 0; at < int(size); {
		if at == len(body) {
			k := min(int(size)-at, chunkSize)
			body = slices.Grow(body, k)[:at+k]
		}
		if timeout > 0 && cn.in.Buffered() == 0 {
			cn.conn.SetReadDeadline(time.Now().Add(timeout))
		}
		k, err := io.ReadAtLeast(cn.in, body[at:], 1)
		if err != nil {
			return 0, nil, unexpectedEOF(err)
		}
		at += k
		if cn.arriving != nil && k < int(size) {
			now := time.Now()
			began = cmp.Or(began, now)
			cn.arriving(kind, Arrival{began, now, at})
		}
	}
	return kind, body, nil
}

// unexpectedEOF turns io.EOF inside a message into io.ErrUnexpectedEOF.
func unexpectedEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

func timedOut(err error) bool {
	return errors.Is(err, os.ErrDeadlineExceeded)
}

// clip cuts a text to what may be sent.
func clip(text string, limit int) string {
	return text[:min(len(text), limit)]
}
