// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/codec"
)

// bootstrapAnswer is the response to kindBootstrap. An instance without
// Config.Discover leaves endorses and report empty.
type bootstrapAnswer struct {
	status   bootstrap.Status
	endorses bootstrap.Endorsement
	report   bootstrap.Report
	unproven bool // the responder has no proof that the caller belongs to the same installation
	settled  bool // see bootstrap.Probe.Settled
}

func appendBootstrapAnswer(b []byte, a bootstrapAnswer) []byte {
	s, e, r := a.status, a.endorses, a.report
	b = codec.AppendUvarint(b, s.LastIndex)
	b = codec.AppendString(codec.AppendString(b, ""), "") // two unused fields, which every release expects
	b = codec.AppendBool(codec.AppendString(codec.AppendString(b, e.Ticket), e.Addr), e.MayVote)
	b = codec.AppendString(codec.AppendBool(codec.AppendString(b, r.Ensemble), r.Prevails), r.Leader)
	b = state.AppendIDs(codec.AppendString(b, r.Reason.Text), r.Covers)
	b = codec.AppendBool(codec.AppendBool(b, a.unproven), a.settled)
	b = codec.AppendBool(appendMemberList(appendMemberList(b, s.Members), s.Peers), s.Waits)
	b = codec.AppendBool(codec.AppendBool(b, r.Reason.Withheld), r.Reason.Stranger)
	return codec.AppendBool(b, r.Reason.EnsembleExists)
}

func readBootstrapAnswer(r *codec.Reader) (a bootstrapAnswer) {
	s, why := &a.status, &a.report.Reason
	s.LastIndex = r.Uvarint()
	_, _ = r.String(), r.String() // the unused fields
	a.endorses = bootstrap.Endorsement{Ticket: r.String(), Addr: r.String(), MayVote: r.Bool()}
	a.report.Ensemble, a.report.Prevails, a.report.Leader = r.String(), r.Bool(), r.String()
	why.Text, a.report.Covers = r.String(), state.ReadIDs(r)
	a.unproven, a.settled = r.Bool(), r.Bool()
	s.Members, s.Peers, s.Waits = readMemberList(r), readMemberList(r), r.Bool()
	why.Withheld, why.Stranger, why.EnsembleExists = r.Bool(), r.Bool(), r.Bool()
	return a
}

// decodeBootstrapAnswer decodes a whole response to kindBootstrap. If it
// returns an error, the answer is empty, with unproven set.
func decodeBootstrapAnswer(response []byte) (bootstrapAnswer, error) {
	r, err := readResponse(response)
	if err == nil {
		a := readBootstrapAnswer(&r)
		if err = r.Err(); err == nil {
			return a, nil
		}
	}
	return bootstrapAnswer{unproven: true}, err
}

func appendMemberList(b []byte, l bootstrap.List) []byte {
	return state.AppendIDs(state.AppendIDs(b, l.Voters), l.Observers)
}

func readMemberList(r *codec.Reader) bootstrap.List {
	return bootstrap.List{Voters: state.ReadIDs(r), Observers: state.ReadIDs(r)}
}
