// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"net/http"
	"time"

	"github.com/zk/zk"
)

// recoveryJSON is the JSON form of a zk.RecoveredQuorum.
type recoveryJSON struct {
	Source    string    `json:"source"`
	Survivors []string  `json:"survivors"`
	Voters    []string  `json:"voters"`
	Lost      []string  `json:"lost"`
	Zxid      string    `json:"zxid"`
	Time      time.Time `json:"time"`
	WaitMs    int64     `json:"waitMs"`
}

// recoverQuorum forms a new quorum from the surviving members after the quorum
// was lost. With "dryRun", it only reports what it would do.
func recoverQuorum(c *call) error {
	var body struct {
		Lost         []string `json:"lost"`
		MaxTimeoutMs int32    `json:"maxTimeoutMs"`
		DryRun       bool     `json:"dryRun"`
	}
	if err := c.decodeBody(&body); err != nil {
		return err
	}
	// Detach from the request's context, which is canceled when there has been
	// no leader for a while. A recovery is requested precisely because there is
	// no leader, and RecoverQuorum has its own time limit.
	c.clearWriteDeadline()
	q, err := c.h.Member.RecoverQuorum(context.WithoutCancel(c.r.Context()), zk.QuorumOptions{
		Lost: body.Lost, MaxTimeout: time.Duration(body.MaxTimeoutMs) * time.Millisecond, DryRun: body.DryRun,
	})
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, recoveryJSON{
		Source: q.Source, Survivors: q.Survivors, Voters: q.Voters, Lost: append([]string{}, q.Lost...),
		Zxid: q.Zxid.String(), Time: q.Time.UTC(), WaitMs: q.Wait.Milliseconds(),
	})
}
