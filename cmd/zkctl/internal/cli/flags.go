// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"math"
	"slices"
	"strings"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// These are the names of the global connection flags. Commands that send
// four-letter words use monitorFlags, and commands that open a session use
// sessionFlags.
var (
	monitorFlags = []string{"server", "timeout", "ca", "cert", "key"}
	sessionFlags = append([]string{"auth", "wait-for-server", "read-only", "legacy", "max-request-bytes"},
		monitorFlags...)
)

// inputRule describes the flags and arguments that a command supports, so that
// checkInput can reject anything that the command would ignore. The zero value
// supports no global flag. A command that is accidentally missing from
// inputRules therefore rejects those flags instead of silently ignoring them.
type inputRule struct {
	globals []string // the global connection flags that the command uses
	json    bool     // the command supports --output json, or prints no data at all

	// harmless is set if the command changes nothing. If such a command is
	// given a connection flag that it does not use, it warns instead of
	// failing, because a wrapper script may pass the same flags to every
	// command.
	harmless bool

	// exclusive lists pairs of flags that cannot be combined, because the
	// command would ignore one of the two. In a pair, "output" stands for
	// --output json.
	exclusive [][2]string

	emptyFlags []string // the flags that may be empty, because "" safely means "none"
	emptyFrom  int      // the 1-based position from which arguments may be empty; 0 if none may
}

func sessionRule(exclusive ...[2]string) inputRule {
	return inputRule{globals: sessionFlags, json: true, exclusive: exclusive}
}

// inputRules holds the inputRule of each command. The key is the command's name
// without the leading "zkctl", such as "queue list". The key "" is for zkctl
// without a command, which starts the shell.
var inputRules = map[string]inputRule{
	"":                     sessionRule(),
	"addauth":              sessionRule(),
	"addWatch":             sessionRule(),
	"backup":               sessionRule(),
	"close":                sessionRule(),
	"config":               sessionRule([2]string{"clients", "stat"}, [2]string{"clients", "output"}),
	"connect":              sessionRule(),
	"create":               {globals: sessionFlags, json: true, emptyFrom: 2},
	"delete":               sessionRule(),
	"deleteall":            sessionRule(),
	"delquota":             sessionRule(),
	"edit":                 sessionRule(),
	"export":               sessionRule(),
	"get":                  sessionRule([2]string{"base64", "hexdump"}),
	"getAcl":               sessionRule(),
	"getAllChildrenNumber": sessionRule(),
	"getEphemerals":        {globals: sessionFlags, json: true, emptyFrom: 1},
	"history":              sessionRule(),
	"import":               sessionRule([2]string{"dry-run", "output"}),
	"listquota":            sessionRule(),
	"lock":                 {globals: sessionFlags, json: true, emptyFrom: 3, exclusive: [][2]string{{"try", "wait"}}},
	"ls":                   sessionRule([2]string{"recursive", "stat"}, [2]string{"recursive", "watch"}),
	"members":              sessionRule(),
	"members add":          sessionRule(),
	"members demote":       sessionRule(),
	"members promote":      sessionRule(),
	"members remove":       sessionRule(),
	"printwatches":         sessionRule(),
	"queue":                sessionRule(),
	"queue cancel":         sessionRule([2]string{"tenant", "job"}),
	"queue dead-letters":   sessionRule(),
	"queue delete":         sessionRule(),
	"queue delete-tenant":  sessionRule(),
	"queue enqueue":        sessionRule(),
	"queue hold":           sessionRule(),
	"queue job":            sessionRule(),
	"queue limit":          sessionRule([2]string{"tenant", "each-tenant"}),
	"queue list":           {globals: sessionFlags, json: true, emptyFlags: []string{"after"}},
	"queue pause":          sessionRule(),
	"queue purge":          sessionRule(),
	"queue redrive":        sessionRule(),
	"queue resume":         sessionRule(),
	"queue run-now":        sessionRule(),
	"queue stats":          sessionRule(),
	"redo":                 sessionRule(),
	"removewatches":        sessionRule(),
	"restore":              sessionRule([2]string{"dry-run", "output"}),
	"schedule":             sessionRule(),
	"schedule list":        sessionRule(),
	"schedule pause":       sessionRule(),
	"schedule resume":      sessionRule(),
	"schedule run":         sessionRule(),
	"set":                  {globals: sessionFlags, json: true, emptyFrom: 2},
	"setAcl":               sessionRule(),
	"setquota":             sessionRule(),
	"shards":               sessionRule(),
	"stat":                 sessionRule(),
	"sync":                 sessionRule(),
	"watch":                sessionRule(),
	"whoami":               sessionRule(),
	"migrate": {globals: sessionFlags, json: true, exclusive: [][2]string{
		{"verify", "output"}, {"from-dir", "from-auth"},
		{"from-config", "from"}, {"from-config", "from-dir"}, {"from-config", "from-auth"}, {"from-config", "follow"},
	}},
	"queue tenants": {globals: sessionFlags, json: true, emptyFlags: []string{"after"}, exclusive: [][2]string{
		{"largest", "stopped"}, {"largest", "limit"}, {"largest", "after"},
	}},
	"reconfig": {
		globals: sessionFlags, json: true, emptyFlags: []string{"add", "remove", "members"},
		exclusive: [][2]string{{"members", "file"}, {"stat", "output"}},
	},

	"4lw":      {globals: monitorFlags, json: true, harmless: true},
	"sessions": {globals: monitorFlags, json: true, harmless: true},
	"status":   {globals: monitorFlags, json: true, harmless: true},
	"top":      {globals: monitorFlags, harmless: true},

	"recover-quorum": {globals: []string{"auth", "ca", "cert", "key"}, json: true},

	"completion": {harmless: true},
	"digest":     {harmless: true},
	"help":       {harmless: true, json: true},
	"inspect":    {harmless: true, json: true},
	"recover":    {json: true},
	"secret":     {harmless: true},
	"serve":      {emptyFlags: []string{"zone", "admin-addr", "words", "super-digest"}},
	"version":    {harmless: true},
}

// serveFlagFor maps a global client flag to the similar flag of zkctl serve. If
// a user passes the client flag to serve, the error message suggests serve's
// own flag.
var serveFlagFor = map[string]string{
	"ca": "tls-ca", "cert": "tls-cert", "key": "tls-key", "server": "client-addr", "auth": "super-digest",
	"read-only": "read-only-mode", "timeout": "max-session-timeout",
}

// commandPath returns the key of cmd in inputRules.
func commandPath(cmd *cobra.Command) string {
	path := strings.TrimSpace(strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()))
	if strings.HasPrefix(path, "completion ") { // cobra adds a subcommand for each shell
		return "completion"
	}
	return path
}

// reads reports whether the command uses the given global flag.
func (r inputRule) reads(flag string) bool {
	return slices.Contains(r.globals, flag) || flag == "output" && r.json
}

// checkInput validates the flags and arguments before every command. It rejects
// flags that the command would ignore. It also rejects empty values, because
// they usually come from an unset shell variable.
func (a *app) checkInput(cmd *cobra.Command, args []string) error {
	if cmd.DisableFlagParsing { // this is a completion request, so the line is incomplete
		return nil
	}
	rule := inputRules[commandPath(cmd)]
	var given []*pflag.Flag
	cmd.Flags().Visit(func(f *pflag.Flag) { given = append(given, f) })
	active := map[string]string{} // for each flag that is in effect, its name in error messages
	for _, f := range given {
		switch value := f.Value.String(); {
		case isEmpty(f):
			if !slices.Contains(rule.emptyFlags, f.Name) {
				return exit.Usagef("--%s is empty: give it a value, or leave it out", f.Name)
			}
		case f.Name == "output":
			if value == "json" { // text and raw differ only for a znode's data
				active[f.Name] = "--output json"
			}
		case value != "false" || f.Value.Type() != "bool":
			active[f.Name] = "--" + f.Name
		}
	}
	for _, f := range given {
		if active[f.Name] == "" || cmd.Root().PersistentFlags().Lookup(f.Name) != f || rule.reads(f.Name) {
			continue
		}
		switch other := serveFlagFor[f.Name]; {
		case rule.harmless && f.Name != "output":
			a.out.Notef("%s does not use %s", cmd.Name(), active[f.Name])
		case cmd.Flags().Lookup(other) != nil:
			return exit.Usagef("%s does not use %s, which is for clients: did you mean --%s?",
				cmd.Name(), active[f.Name], other)
		default:
			return exit.Usagef("%s does not use %s", cmd.Name(), active[f.Name])
		}
	}
	for _, pair := range rule.exclusive {
		if one, other := active[pair[0]], active[pair[1]]; one != "" && other != "" {
			return exit.Usagef("%s cannot use %s together with %s", cmd.Name(), one, other)
		}
	}
	if i := slices.Index(args, ""); i >= 0 && (rule.emptyFrom == 0 || i+1 < rule.emptyFrom) {
		return exit.Usagef("argument %d is empty; usage: zkctl %s", i+1, cmd.Use)
	}
	return a.checkGlobalFlags()
}

// isEmpty reports whether a flag was given an empty value. For a repeatable
// flag, it reports whether any of the values is empty.
func isEmpty(f *pflag.Flag) bool {
	if list, ok := f.Value.(pflag.SliceValue); ok {
		return len(list.GetSlice()) == 0 || slices.Contains(list.GetSlice(), "")
	}
	return f.Value.String() == ""
}

// checkGlobalFlags checks the values of the global flags.
func (a *app) checkGlobalFlags() error {
	switch a.out.format {
	case "text", "json", "raw":
	default:
		return exit.Usagef("--output %s: expected text, json or raw", a.out.format)
	}
	if a.conn.timeout <= 0 {
		return exit.Usagef("--timeout %v: it must be positive", a.conn.timeout)
	}
	if a.conn.maxRequest < 0 || a.conn.maxRequest > math.MaxInt32 {
		return exit.Usagef("--max-request-bytes %d: it must be from 0 to %d", a.conn.maxRequest, math.MaxInt32)
	}
	if (a.conn.tls.Cert == "") != (a.conn.tls.Key == "") {
		return exit.Usagef("--cert and --key must be used together")
	}
	return nil
}

// hideUnreadFlags makes each command's help list only the global flags that
// the command reads.
func hideUnreadFlags(root *cobra.Command) {
	help := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		rule := inputRules[commandPath(cmd)]
		root.PersistentFlags().VisitAll(func(f *pflag.Flag) { f.Hidden = !rule.reads(f.Name) })
		help(cmd, args)
	})
}
