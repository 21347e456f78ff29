// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"fmt"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/codec"
)

// protocolVersion is the version of the calls that members make to each other.
// A member reports it in its answer to a health poll. Each version works with
// the previous version and the next version. Raise the version in a release
// that adds a call or a field on which the following release will rely, and in
// a release that deletes the support for an earlier version.
const protocolVersion = 2

var errDistantRelease = errors.New("their releases of zk are too far apart, so upgrade one release at a time")

// checkProtocol returns an error if the member id, which speaks the given
// version of the protocol, cannot run in one ensemble with this member.
func checkProtocol(id string, version uint64) error {
	if max(version, protocolVersion)-min(version, protocolVersion) <= 1 {
		return nil
	}
	return fmt.Errorf("%w: %q speaks version %d of the members' protocol, and its peer speaks version %d: %w",
		state.ErrUnimplemented, id, version, protocolVersion, errDistantRelease)
}

// explainShortAnswer turns codec.ErrShort, from an answer of the member id, into
// an error that says that the member's release is too old. It returns any other
// error unchanged. Releases only append fields to their messages, so an answer
// that ends early comes from an old release. Such an answer may end before the
// protocol version, so checkProtocol cannot detect this case.
func explainShortAnswer(id string, err error) error {
	if !errors.Is(err, codec.ErrShort) {
		return err
	}
	return fmt.Errorf("%w: %q speaks an earlier version of the members' protocol than its peer: %w",
		state.ErrUnimplemented, id, errDistantRelease)
}
