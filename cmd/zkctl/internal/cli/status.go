// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/zk/zk"
	"github.com/spf13/cobra"
)

// word asks one server for a four-letter word.
func (a *app) word(ctx context.Context, addr, word string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, min(a.timeout, 5*time.Second))
	defer cancel()
	conf, err := a.tls.client()
	if err != nil {
		return "", err
	}
	var nc net.Conn
	if conf == nil {
		var d net.Dialer
		nc, err = d.DialContext(ctx, "tcp", addr)
	} else {
		d := tls.Dialer{Config: conf}
		nc, err = d.DialContext(ctx, "tcp", addr)
	}
	if err != nil {
		return "", codedError{err, zk.ErrUnavailable}
	}
	defer nc.Close()
	defer context.AfterFunc(ctx, func() { nc.Close() })()
	if _, err := io.WriteString(nc, word); err != nil {
		return "", codedError{err, zk.ErrUnavailable}
	}
	b, err := io.ReadAll(nc)
	switch {
	case err != nil && len(b) == 0:
		return "", codedError{err, zk.ErrUnavailable}
	case strings.Contains(string(b), "is not in the whitelist"):
		return "", fmt.Errorf("the server does not answer the word %s: allow it with zkctl serve --words, wire.Server.Words or ZooKeeper's 4lw.commands.whitelist", word)
	case strings.Contains(string(b), "not currently serving requests"):
		return "", codedError{errors.New("it has no quorum, or has just started"), zk.ErrNotReadOnly}
	}
	return string(b), nil
}

// each asks all servers of --server at once.
func (a *app) each(ctx context.Context, word string) (addrs, answers []string, errs []error, err error) {
	cfg, err := a.clientConfig()
	if err != nil {
		return nil, nil, nil, err
	}
	addrs = cfg.Servers
	answers, errs = make([]string, len(addrs)), make([]error, len(addrs))
	var all sync.WaitGroup
	for i, addr := range addrs {
		all.Go(func() { answers[i], errs[i] = a.word(ctx, addr, word) })
	}
	all.Wait()
	return addrs, answers, errs, nil
}

func (a *app) wordCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "4lw WORD",
		Short: "Send a four-letter word to each server",
		Long: "Send a four-letter word, such as mntr, conf or ruok, to each server in --server, and print the\n" +
			"answers. It also works over TLS. Servers only answer the words that they allow.",
		Example: "  zkctl 4lw mntr",
		Args:    arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args[0]) != 4 {
				return usagef("%q has not four letters", args[0])
			}
			addrs, answers, errs, err := a.each(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			type answer struct {
				Server string `json:"server"`
				Answer string `json:"answer"`
			}
			text, list := "", []answer{}
			for i, addr := range addrs {
				if errs[i] != nil {
					errs[i] = fmt.Errorf("%s: %w", addr, errs[i])
					continue
				}
				if list = append(list, answer{addr, answers[i]}); len(addrs) > 1 {
					text += addr + ":\n"
				}
				text += strings.TrimSuffix(answers[i], "\n") + "\n"
			}
			if a.output == "json" {
				err = a.printJSON(list)
			} else {
				err = a.print(text)
			}
			return errors.Join(append([]error{err}, errs...)...)
		},
	}
}

// serverStatus is what a server says of itself.
type serverStatus struct {
	Server      string `json:"server"`
	Mode        string `json:"mode,omitempty"`
	Zxid        string `json:"zxid,omitempty"`
	Znodes      string `json:"znodes,omitempty"`
	Connections string `json:"connections,omitempty"`
	Outstanding string `json:"outstanding,omitempty"`
	Received    string `json:"received,omitempty"` // requests
	Latency     string `json:"latency,omitempty"`  // of requests in ms: least/average/most
	Version     string `json:"version,omitempty"`
	Error       string `json:"error,omitempty"`
}

// statuses asks each server of --server how it is. Each error names its server.
func (a *app) statuses(ctx context.Context) ([]serverStatus, []error, error) {
	addrs, answers, errs, err := a.each(ctx, "srvr")
	if err != nil {
		return nil, nil, err
	}
	list := make([]serverStatus, len(addrs))
	for i, addr := range addrs {
		s := &list[i]
		s.Server = addr
		if errs[i] != nil {
			s.Error = strings.ReplaceAll(errs[i].Error(), "\n", ": ")
			errs[i] = fmt.Errorf("%s: %w", addr, errs[i])
			continue
		}
		fields := map[string]*string{"Mode": &s.Mode, "Zxid": &s.Zxid, "Node count": &s.Znodes, "Connections": &s.Connections, "Outstanding": &s.Outstanding,
			"Received": &s.Received, "Latency min/avg/max": &s.Latency, "Zookeeper version": &s.Version}
		for line := range strings.Lines(answers[i]) {
			key, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
			if f := fields[key]; f != nil {
				*f, _, _ = strings.Cut(value, ",")
			}
		}
	}
	return list, errs, nil
}

func (a *app) statusCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show how each server is doing",
		Long: "Print a line for each server in --server: its mode, zxid, znodes, connections, latency and version.\n" +
			"\n" +
			"The exit code is 0 if all of them serve, 10 if one has lost its quorum, and 3 if one cannot be\n" +
			"reached.",
		Example: "  zkctl --server zk1:2181,zk2:2181,zk3:2181 status",
		Args:    arguments(0, 0),
		RunE: func(cmd *cobra.Command, args []string) error {
			list, errs, err := a.statuses(cmd.Context())
			if err != nil {
				return err
			}
			if a.output == "json" {
				err = a.printJSON(list)
			} else {
				err = a.table("SERVER\tMODE\tZXID\tZNODES\tCONNECTIONS\tLATENCY ms\tVERSION", func(w *tabwriter.Writer) {
					for _, s := range list {
						if s.Error != "" {
							fmt.Fprintf(w, "%s\tdown\t-\t-\t-\t-\t-\n", s.Server)
						} else {
							fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", s.Server, s.Mode, s.Zxid, s.Znodes, s.Connections, s.Latency, s.Version)
						}
					}
				})
			}
			return errors.Join(append([]error{err}, errs...)...)
		},
	}
}

func (a *app) topCommand() *cobra.Command {
	var every time.Duration
	var count int
	cmd := &cobra.Command{
		Use:   "top [--every DURATION] [--count N]",
		Short: "Show live figures of each server",
		Long: "Show what each server in --server is doing, again and again until interrupted: requests and writes a\n" +
			"second, and how many requests wait.",
		Args: arguments(0, 0),
		RunE: func(cmd *cobra.Command, args []string) error {
			if every < 100*time.Millisecond || count < 0 {
				return usagef("--every must be at least 100ms, and --count not negative")
			}
			tick := time.NewTicker(every)
			defer tick.Stop()
			var before []serverStatus
			for n, at := 0, time.Now(); ; n++ {
				list, _, err := a.statuses(cmd.Context())
				if err != nil {
					return err
				}
				took := time.Since(at).Seconds()
				at = time.Now()
				if n > 0 {
					if a.out == os.Stdout && isTerminalFile(os.Stdout) {
						fmt.Fprint(a.out, "\x1b[H\x1b[J")
					}
					if err := a.showRates(list, before, took); err != nil || n == count {
						return err
					}
				}
				before = list
				select {
				case <-tick.C:
				case <-cmd.Context().Done():
					return nil
				}
			}
		},
	}
	cmd.Flags().DurationVar(&every, "every", 2*time.Second, "how often to update")
	cmd.Flags().IntVar(&count, "count", 0, "stop after this many updates; 0 means never")
	return cmd
}

// showRates prints what servers did in the seconds since they were asked before.
func (a *app) showRates(list, before []serverStatus, seconds float64) error {
	rate := func(now, then string) string {
		n, err := strconv.ParseInt(now, 0, 64)
		m, err2 := strconv.ParseInt(then, 0, 64)
		if err != nil || err2 != nil || n < m { // it was down, or its counters were reset
			return "-"
		}
		return strconv.FormatFloat(float64(n-m)/seconds, 'f', 0, 64)
	}
	return a.table("SERVER\tMODE\tREQUESTS/s\tWRITES/s\tWAITING\tCONNECTIONS\tZNODES\tLATENCY ms", func(w *tabwriter.Writer) {
		for i, s := range list {
			mode := s.Mode
			if s.Error != "" {
				mode = "down"
			}
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", s.Server, mode, rate(s.Received, before[i].Received), rate(s.Zxid, before[i].Zxid),
				orDash(s.Outstanding), orDash(s.Connections), orDash(s.Znodes), orDash(s.Latency))
		}
	})
}

// sessionInfo is a session as the words cons and dump show it.
type sessionInfo struct {
	ID         string   `json:"id"`
	Client     string   `json:"client,omitempty"` // "" while it has no connection to the servers that were asked
	Server     string   `json:"server,omitempty"`
	Timeout    string   `json:"timeout,omitempty"`
	Since      string   `json:"since,omitempty"` // of the connection
	Ephemerals []string `json:"ephemerals,omitempty"`
}

func (a *app) sessionsCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "sessions",
		Short: "List sessions, with their clients and ephemeral znodes",
		Long: "List the sessions of the ensemble, one a line: id, timeout, client, server and ephemeral znodes.\n" +
			"\n" +
			"Every server in --server is asked for its connections. The servers have to allow the words cons and\n" +
			"dump: zkctl serve --words.",
		Args: arguments(0, 0),
		RunE: func(cmd *cobra.Command, args []string) error {
			addrs, cons, errs, err := a.each(cmd.Context(), "cons")
			if err != nil {
				return err
			}
			sessions := map[string]*sessionInfo{}
			of := func(id string) *sessionInfo {
				if sessions[id] == nil {
					sessions[id] = &sessionInfo{ID: id}
				}
				return sessions[id]
			}
			for i, addr := range addrs {
				if errs[i] != nil {
					return fmt.Errorf("%s: %w", addr, errs[i])
				}
				readConnections(cons[i], addr, of)
			}
			dump, err := a.word(cmd.Context(), addrs[0], "dump")
			if err != nil {
				return fmt.Errorf("%s: %w", addrs[0], err)
			}
			readDump(dump, of)
			list := []*sessionInfo{}
			for _, s := range sessions {
				list = append(list, s)
			}
			slices.SortFunc(list, func(a, b *sessionInfo) int { return strings.Compare(a.ID, b.ID) })
			if a.output == "json" {
				return a.printJSON(list)
			}
			return a.table("SESSION\tTIMEOUT\tCLIENT\tSERVER\tEPHEMERALS", func(w *tabwriter.Writer) {
				for _, s := range list {
					fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", s.ID, orDash(s.Timeout), orDash(s.Client), orDash(s.Server), orDash(strings.Join(s.Ephemerals, " ")))
				}
			})
		},
	}
}

// readConnections reads lines such as " /127.0.0.1:5000[1](queued=0,...,sid=0x1,...,est=1700000000000,to=10000,...)".
func readConnections(text, server string, of func(id string) *sessionInfo) {
	for line := range strings.Lines(text) {
		client, rest, ok := strings.Cut(strings.TrimSpace(line), "](")
		if !ok {
			continue
		}
		client = client[:max(strings.LastIndexByte(client, '['), 0)] // an IPv6 address has brackets too
		fields := map[string]string{}
		for f := range strings.SplitSeq(strings.TrimSuffix(rest, ")"), ",") {
			key, value, _ := strings.Cut(f, "=")
			fields[key] = value
		}
		if fields["sid"] == "" || fields["sid"] == "0x0" { // this very question, for one
			continue
		}
		s := of(fields["sid"])
		s.Client, s.Server = strings.TrimPrefix(client, "/"), server
		if ms, err := time.ParseDuration(fields["to"] + "ms"); err == nil {
			s.Timeout = ms.String()
		}
		if ms, err := time.ParseDuration(fields["est"] + "ms"); err == nil {
			s.Since = time.UnixMilli(ms.Milliseconds()).UTC().Format(time.RFC3339)
		}
	}
}

// readDump reads the sessions of the word dump, and below each of those that have some its ephemerals.
func readDump(text string, of func(id string) *sessionInfo) {
	_, owners, _ := strings.Cut(text, "Sessions with Ephemerals")
	var s *sessionInfo
	for lines := bufio.NewScanner(strings.NewReader(owners)); lines.Scan(); {
		line := lines.Text()
		switch {
		case strings.HasPrefix(line, "Connections dump:"):
			return
		case strings.HasPrefix(line, "0x"):
			s = of(strings.TrimSuffix(line, ":"))
		case s != nil && strings.HasPrefix(line, "\t/"):
			s.Ephemerals = append(s.Ephemerals, line[1:])
		}
	}
	before, _, _ := strings.Cut(text, "ephemeral nodes dump:")
	for word := range strings.FieldsSeq(before) {
		if strings.HasPrefix(word, "0x") {
			of(word)
		}
	}
}
