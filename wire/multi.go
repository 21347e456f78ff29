// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"github.com/zk/zk"
	"github.com/zk/zk/internal/jute"
)

// decodeMulti reads the steps of a multi up to its end. A step that may not be
// there makes the whole undecodable (DM-55, WP-33). The opcodes of the steps
// are kept for the answer.
func decodeMulti(d *jute.Decoder, r *request) {
	var kinds []opcode
	for {
		var h multiHeader
		h.decode(d)
		if d.Err() != nil || h.done {
			break
		}
		switch h.op {
		case opCreate, opCreate2, opCreateContainer, opCreateTTL:
			var q createRequest
			q.decode(d, h.op)
			if h.op = stepOpcode(h.op, q.flags); h.op == opError {
				d.Fail()
			}
			r.ops = append(r.ops, createOp(&q, h.op))
		case opDelete:
			path, version := d.Text(), d.Int()
			r.ops = append(r.ops, zk.OpDelete(path, version))
		case opSetData:
			path, data, version := d.Text(), d.Buffer(), d.Int()
			r.ops = append(r.ops, zk.OpSet(path, data, version))
		case opCheck:
			path, version := d.Text(), d.Int()
			r.ops = append(r.ops, zk.OpCheck(path, version))
		default:
			d.Fail()
		}
		kinds = append(kinds, h.op)
	}
	r.body = kinds
}

// stepOpcode is what a create comes to among the steps of a multi: there
// ZooKeeper goes by the flags first, and only createTTL brings the time to live
// that two of them need (WP-31).
func stepOpcode(op opcode, flags int32) opcode {
	switch {
	case flags == flagContainer:
		return opCreateContainer
	case flags == flagPersistentTTL || flags == flagPersistentSequentTTL:
		if op != opCreateTTL {
			return opError
		}
	case op == opCreateTTL:
		return opCreate
	}
	return op
}

// appendMulti appends the results of a multi: of one that failed an error for
// each step (DM-58, WP-31, WP-32).
func appendMulti(b []byte, r *request, call *zk.Call) []byte {
	if call.Error != nil {
		for _, code := range call.Codes {
			b = appendStepError(b, clientVisibleCode(code))
		}
		return multiEnd.append(b)
	}
	for i, op := range r.body.([]opcode) {
		res := &call.Results[i]
		switch op {
		case opCreate:
			b = appendString(multiHeader{op: op}.append(b), res.Path)
		case opCreate2, opCreateContainer, opCreateTTL:
			b = appendString(multiHeader{op: opCreate2}.append(b), res.Path)
			b = appendStat(b, res.Stat)
		case opSetData:
			b = appendStat(multiHeader{op: op}.append(b), res.Stat)
		default:
			b = multiHeader{op: op}.append(b)
		}
	}
	return multiEnd.append(b)
}

// appendStepError appends the result of a step that failed, or was rolled back
// with one that did: the code twice.
func appendStepError(b []byte, code zk.Code) []byte {
	return appendInt(multiHeader{op: opError, code: code}.append(b), int32(code))
}

// decodeMultiRead reads the parts of a multiRead; their watch flags are ignored (DM-55).
func decodeMultiRead(d *jute.Decoder, r *request) {
	var reads []zk.ReadRequest
	for {
		var h multiHeader
		h.decode(d)
		if d.Err() != nil || h.done {
			break
		}
		if h.op != opGetData && h.op != opGetChildren {
			d.Fail()
			break
		}
		reads = append(reads, zk.ReadRequest{Path: d.Text(), Children: h.op == opGetChildren})
		d.Bool()
	}
	r.body = reads
}

func handleMultiRead(c *conn, r *request, b []byte) ([]byte, zk.Zxid, error) {
	reads := r.body.([]zk.ReadRequest)
	results, z, err := c.listener.MultiRead(c.ctx, reads...)
	if err != nil {
		return b, z, err
	}
	for i := range results {
		if reads[i].Path == configPath && len(results[i].Data) > 0 {
			results[i].Data = []byte(forClients(string(results[i].Data)))
			results[i].Stat.DataLength = len(results[i].Data)
		}
		switch res := &results[i]; {
		case res.Code != 0:
			b = appendStepError(b, res.Code)
		case reads[i].Children:
			b = appendStrings(multiHeader{op: opGetChildren}.append(b), res.Names)
		default:
			b = appendBuffer(multiHeader{op: opGetData}.append(b), res.Data)
			b = appendStat(b, res.Stat)
		}
	}
	return multiEnd.append(b), z, nil
}
