// SPDX-License-Identifier: Apache-2.0

package server

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
)

// inDirWith changes to a new directory with files, given as pairs of name and
// content.
func inDirWith(t *testing.T, files ...string) {
	t.Helper()
	t.Chdir(t.TempDir())
	for file := range slices.Chunk(files, 2) {
		if err := os.MkdirAll(filepath.Dir(file[0]), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file[0], []byte(file[1]), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// check fills in the flags' defaults, and validates f.
func check(f *Config, given ...string) (warnings string, err error) {
	f.ClientAddr, f.AdminAccess, f.LogLevel = "127.0.0.1:2181", "read", "warn"
	if f.Tick == 0 {
		f.Tick = 2 * time.Second
	}
	err = f.Check(func(flag string) bool { return slices.Contains(given, flag) })
	return strings.Join(f.warnings, "\n"), err
}

func TestZooCfgIsHonouredOrNamed(t *testing.T) {
	inDirWith(t, "data/myid", "2\r\n", "jaas", `Zk { a.DigestLoginModule required user_ann="1"; };`,
		"dynamic", "server.1=a:1:2;7\nserver.2=[::1]:3:4:observer;0.0.0.0:8\nversion=100\nweight.1=2\n",
		"zoo.cfg", `dataDir = data
dataLogDir=logs
dynamicConfigFile=dynamic
tickTime=500
minSessionTimeout=-1
maxSessionTimeout=1
maxSessionTimeout=9000
maxClientCnxns=0
maxCnxns=5
4lw.commands.whitelist=ruok, \
    mntr
reconfigEnabled=TRUE
authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider
sessionRequireClientSASLAuth=true
requireClientAuthScheme=sasl
sasl.serverconfig=Zk
superUser=ann
sslQuorum=false
skipACL=no
oraclePath=x
digest.enabled=false
initLimit=10
java.security.auth.login.config=jaas
`)
	f := &Config{ZooCfg: "zoo.cfg", JAASFile: "jaas", Tick: time.Second, Limits: Limits{PerAddress: 60}}
	warnings, err := check(f, "tick")
	got := fmt.Sprintln(f.ID, f.Dir, f.peers, f.ClientAddr, f.MinTimeout, f.MaxTimeout, f.Limits.PerAddress, f.Limits.Connections,
		f.Words, f.Reconfig, f.SASL.Users, f.SASL.SuperUsers, f.SASL.Required)
	want := "2 data [{1 a:1 true} {2 [::1]:3 false}] 0.0.0.0:8 2s 9s 0 5 [srvr ruok mntr] true map[ann:1] [ann] true\n"
	if err != nil || got != want {
		t.Errorf("%v\n got %swant %s", err, got, want)
	}
	named := []string{
		"zoo.cfg: dataLogDir", "zoo.cfg: tickTime", "zoo.cfg: oraclePath", "zoo.cfg: digest.enabled",
		"zoo.cfg: initLimit", "dynamic: weight.1", "zoo.cfg: java.security.auth.login.config",
	}
	for _, name := range named {
		if !strings.Contains(warnings, name+" is not honoured") || len(f.warnings) != len(named) {
			t.Fatalf("want %q among %d warnings:\n%s", name, len(named), warnings)
		}
	}
}

func TestBadZooCfgPreventsStart(t *testing.T) {
	for _, line := range []string{
		"secureClientPort=2281", "ssl.keyStore.password=hunter2", "ssl.trustStore.location=a", "ssl.clientAuth=want",
		"ssl.clientAuth=need", "ssl.ciphersuites=a", "sslQuorum=true", "quorum.auth.enableSasl=true", "skipACL=yes",
		"client.portUnification=true", "authProvider.1=com.example.Ldap", "superUser=ann", "audit.enable=true",
		"authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider", "enforce.auth.enabled=true",
		"sessionRequireClientSASLAuth=true", "ssl.clientHostnameVerification=true", "kerberos.removeHostFromPrincipal=true",
		"zookeeper.sessionRequireClientSASLAuth=true", "DigestAuthenticationProvider.superDigest=hunter2",
		"DigestAuthenticationProvider.digestAlg=SHA256", "admin.forceHttps=true", "clientportaddress=10.0.0.1",
		"quorum.auth.enableSASL=true", "skipACL=",

		"tickTime=2000 # ms", "tickTime=", "reconfigEnabled=yes", "dataLogDir=", "clientPortAddress=", "server.a=b:1:2",
		`dataDir="data"`, "dataDir=data # here",
		"server.1=a:1:2:observer", "dynamicConfigFile=missing", "4lw.commands.whitelist=ruok stat", "clientPort=70000",
	} {
		inDirWith(t, "zoo.cfg", "dataDir=data\nclientPort=2181\n\n"+line)
		_, err := check(&Config{ZooCfg: "zoo.cfg"})
		key, _, _ := strings.Cut(line, "=")
		if exit.Code(err) != exit.Usage || !strings.Contains(err.Error(), "zoo.cfg: "+key+": ") ||
			strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v, want an error without the password", line, err)
		}
	}
}

// These lines protect nothing in ZooKeeper, or loosen nothing here.
func TestHarmlessSecuritySettingsAreAccepted(t *testing.T) {
	for line, says := range map[string]string{
		"requireClientAuthScheme=sasl":          "clients get in without SASL",
		"ssl.quorum.hostnameVerification=false": "must always name its id",
		"ssl.quorum.clientAuth=NEED":            "",
		"ssl.hostnameVerification=false":        "",
		"skipACL=false":                         "",
		"admin.forceHttps=false":                "",
		"zookeeper.sasl.client=true":            "it is for clients",
		"quorum.auth.enableSasl=false\nquorum.auth.learner.saslLoginContext=QuorumLearner": "do not use SASL",
	} {
		inDirWith(t, "zoo.cfg", "dataDir=data\nclientPort=1\nclientPortAddress=::1\n"+line)
		f := &Config{ZooCfg: "zoo.cfg"}
		if warnings, err := check(f); err != nil || !strings.Contains(warnings, says) || f.SASL.Required {
			t.Errorf("%s: got %v, want a warning with %q, and SASL optional\n%s", line, err, says, warnings)
		}
	}
}

func TestDirStandsInForDataDir(t *testing.T) {
	inDirWith(t, "data/myid", "2", "zoo.cfg", "server.1=a:1:2;3\nserver.2=b:1:2;3")
	f := &Config{ZooCfg: "zoo.cfg", Dir: "data"}
	if warnings, err := check(f, "dir"); err != nil || f.ID != "2" || strings.Contains(warnings, "dataDir") {
		t.Errorf("id %q, %v, want 2 and no warning about dataDir:\n%s", f.ID, err, warnings)
	}
	if _, err := check(&Config{ZooCfg: "zoo.cfg"}); exit.Code(err) != exit.Usage {
		t.Errorf("without --dir: %v, want a usage error", err)
	}
}

func TestZooCfgWithMiscasedDataDir(t *testing.T) {
	inDirWith(t, "zoo.cfg", "clientPort=1\ndatadir=data")
	if _, err := check(&Config{ZooCfg: "zoo.cfg"}); err == nil || !strings.Contains(err.Error(), "zoo.cfg: datadir") {
		t.Errorf("the error is %v, want it to name datadir", err)
	}
}

func TestZooCfgAddresses(t *testing.T) {
	const two = "server.1=a:1:2\nserver.2=b:1:2"
	for _, c := range []struct{ myid, text, want string }{
		{"not set", "clientPort=7", `"" 127.0.0.1:7 "" 0`},
		{"not set", "clientPort=7\nclientPortAddress=::1", `"" [::1]:7 "" 0`},
		{"not set", "server.5=a:1:2;7", `"5" 127.0.0.1:7 "" 0`},
		{"5", "server.5=a:1:2;7\nstandaloneEnabled=false", `"5" 127.0.0.1:7 "" 1`},
		{"2", two + ";7\nclientPort=7\nclientPortAddress=b", `"2" b:7 "" 2`},
		{"2", two + ";0.0.0.0:7\nclientPort=7\nquorumListenOnAllIPs=true", `"2" 0.0.0.0:7 "0.0.0.0:1" 2`},
		{"2", two + ";7\nclientPort=8", "zoo.cfg: clientPort: server.2 has another"},
		{"2", two, "has no clientPort"},
		{"3", two, "has no server.3"},
		{"not set", two, `"not set" is not the number`},
		{"2", two + "\nserver.3=a:1:3", "zoo.cfg: server.3: server.1 has the same"},
	} {
		inDirWith(t, "data/myid", c.myid, "zoo.cfg", "dataDir=data\n"+c.text)
		f := &Config{ZooCfg: "zoo.cfg"}
		warnings, err := check(f)
		got := fmt.Sprintf("%q %s %q %d", f.ID, f.ClientAddr, f.PeerAddr, len(f.peers))
		if err != nil {
			got, warnings = err.Error(), ""
		}
		if !strings.Contains(got, c.want) || strings.Contains(c.want, "127.") != strings.Contains(warnings, "0.0.0.0") {
			t.Errorf("%q: %s, want %s\n%s", c.text, got, c.want, warnings)
		}
	}
}

func TestZooKeeperDirSuggestsMigrate(t *testing.T) {
	inDirWith(t, "old/version-2/snapshot.0", "", "logs/version-2/log.1a", "", "fresh/myid", "1",
		"fresh/log.1", "a rotated log",
		"both/version-2/log.1", "", "both/raft.db", "",
		"zoo.cfg", "dataDir=fresh\ndataLogDir=logs\nclientPort=1")
	for _, c := range []struct {
		f       *Config
		refused bool
		says    string
	}{
		{&Config{Dir: "old"}, true, "migrate --from-dir old"},
		{&Config{Dir: "old/version-2"}, true, "migrate --from-dir"},
		{&Config{Dir: "logs", DevCluster: 3}, true, "migrate --from-dir"},
		{&Config{ZooCfg: "zoo.cfg"}, true, "migrate --from-config zoo.cfg"},
		{&Config{ZooCfg: "zoo.cfg", Dir: "new"}, false, "migrate --from-config zoo.cfg"},
		{&Config{Dir: "both"}, false, "migrate --from-dir both"},
		{&Config{Dir: "fresh"}, false, ""},
	} {
		said, err := check(c.f)
		if err != nil {
			said = err.Error()
		}
		if (exit.Code(err) == exit.Usage) != c.refused || !strings.Contains(said, c.says) || c.says == "" && said != "" {
			t.Errorf("%s %s: got %v, %s, want refused: %v, and %q", c.f.Dir, c.f.ZooCfg, err, said, c.refused, c.says)
		}
	}
}

// A file in place of the directory is unreadable even for root.
func TestUnreadableDataDirIsNotTakenForEmpty(t *testing.T) {
	inDirWith(t, "data/version-2", "", "used/raft.db", "", "zoo.cfg", "dataDir=data\nclientPort=1")
	_, err := check(&Config{ZooCfg: "zoo.cfg", Dir: "new"})
	if exit.Code(err) != exit.Usage || !strings.Contains(err.Error(), "let this user read them") {
		t.Errorf("a new member: %v, want a usage error that says \"let this user read them\"", err)
	}
	if _, err := check(&Config{ZooCfg: "zoo.cfg", Dir: "used"}); err != nil {
		t.Errorf("a member that has served: %v", err)
	}
}

func TestMissingDataDirNamesTheFlag(t *testing.T) {
	inDirWith(t, "zoo.cfg", "clientPort=1")
	_, err := check(&Config{ZooCfg: "zoo.cfg"})
	if exit.Code(err) != exit.Usage || !strings.Contains(err.Error(), "zoo.cfg has no dataDir: add it, or give --dir") {
		t.Errorf("got %v, want a usage error about dataDir", err)
	}
}

func TestDefaultTimeoutsAllowAMinuteOverREST(t *testing.T) {
	for _, row := range []struct{ tick, set, member, port time.Duration }{
		{2 * time.Second, 0, time.Minute, 40 * time.Second},
		{5 * time.Second, 0, 100 * time.Second, 100 * time.Second},
		{2 * time.Second, 20 * time.Second, 20 * time.Second, 0},
	} {
		f := &Config{Dir: t.TempDir(), Tick: row.tick, MaxTimeout: row.set}
		_, err := check(f)
		if port := f.Limits.forPort().SessionTimeout; err != nil || f.MaxTimeout != row.member || port != row.port {
			t.Errorf("%+v: got %v for the member, %v for the port, and %v", row, f.MaxTimeout, port, err)
		}
	}
}
