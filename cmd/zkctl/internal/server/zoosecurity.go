// SPDX-License-Identifier: Apache-2.0

package server

import (
	"regexp"
	"strings"

	"github.com/zk/zk/cmd/zkctl/internal/zoocfg"
)

// securityWords matches the zoo.cfg keys that concern security. It looks for
// substrings instead of complete keys, so that a misspelled setting, or a
// setting from a later ZooKeeper release, also prevents the member from
// starting.
var securityWords = regexp.MustCompile(`ACL|Acl|(?i:(^|[._-])acl|skipacl|ssl|tls|https|x509|cert|` +
	`keystore|truststore|cipher|fips|secur|auth|sasl|jaas|kerberos|login|password|secret|super|digest|audit|` +
	`unification|4lw|whitelist|allowlist|clientPortAddr)`)

// concernsSecurity reports whether ignoring the zoo.cfg setting key might allow
// unauthorized access, or leave something unprotected.
func concernsSecurity(key string) bool {
	return securityWords.MatchString(key) && key != "digest.enabled" && key != "jaasLoginRenew"
}

// replaceByFlags handles a list of zoo.cfg security settings, such as Java key
// stores, that zkctl serve supports only through flags. The boolean argument
// says whether the user has passed those flags. If so, each setting is ignored
// with a warning. If not, each setting causes an error.
func (r *zooReader) replaceByFlags(list []zoocfg.Setting, given bool, flags string) {
	for _, s := range list {
		if given {
			r.ignore(s, flags+" replaces it")
		} else {
			r.fail(s.Errorf("it concerns security, and is not honoured: give %s instead", flags))
		}
	}
}

// readClientAuth ensures that a TLS port requires client certificates if
// ZooKeeper would require them there, which is ZooKeeper's default. If
// certificates are required, but the flags that a member needs to check them
// are missing, readClientAuth records an error. Its argument is the setting
// secureClientPort.
func (r *zooReader) readClientAuth(secure zoocfg.Setting) {
	hasCA := r.f.TLS.CA != ""
	unified, on := r.takeBool("client.portUnification", "plain-too")
	if on && r.f.TLS.Cert == "" {
		r.fail(unified.Errorf("it needs --tls-cert and --tls-key"))
	} else if on {
		r.f.PlainToo, secure = true, unified
	}
	s, ok := r.Take("ssl.clientAuth")
	none := strings.EqualFold(s.Value, "none")
	switch {
	case ok && !none && !strings.EqualFold(s.Value, "need"):
		r.fail(s.Errorf("only need and none are honoured"))
	case none && hasCA:
		r.ignore(s, "--tls-ca overrides it")
	case none || hasCA:
	case ok:
		r.fail(s.Errorf("it needs --tls-ca"))
	case secure.Key != "":
		r.fail(secure.Errorf("ZooKeeper asks clients for a certificate there: " +
			"give --tls-ca, or set ssl.clientAuth=none"))
	}
	r.replaceByFlags(r.TakePrefix("ssl.trustStore."), hasCA || none, "--tls-ca")
}

// readIneffective handles the SASL settings of zoo.cfg that provide no
// protection by themselves, and ignores them with a warning. It matches only
// their exact keys, because a misspelled security setting must prevent the
// member from starting.
func (r *zooReader) readIneffective() {
	take := func(why string, keys ...string) {
		for _, key := range keys {
			if s, ok := r.Take(key); ok {
				r.ignore(s, why)
			}
		}
	}
	take("it is for clients, and ZooKeeper's servers ignore it too",
		"sasl.client", "sasl.clientconfig", "sasl.client.username",
		"zookeeper.sasl.client", "zookeeper.sasl.clientconfig", "zookeeper.sasl.client.username")
	take("members do not use SASL between them", "quorum.auth.kerberos.servicePrincipal",
		"quorum.auth.learner.saslLoginContext", "quorum.auth.server.saslLoginContext",
		"quorum.auth.learner.loginContext", "quorum.auth.server.loginContext")
}

// readTLS handles the settings for Java key stores, and for securing the
// connections between members. A member cannot use these settings, so the user
// must pass the equivalent flags.
func (r *zooReader) readTLS() {
	f := r.f
	r.replaceByFlags(r.TakePrefix("ssl.keyStore."), f.TLS.Cert != "", "--tls-cert")
	between := append(r.TakePrefix("ssl.quorum.keyStore."), r.TakePrefix("ssl.quorum.trustStore.")...)
	for _, key := range [...]string{
		"sslQuorum", "sslQuorumReloadCertFiles", "portUnification",
		"quorum.auth.enableSasl", "quorum.auth.learnerRequireSasl", "quorum.auth.serverRequireSasl",
	} {
		if s, on := r.takeBool(key, ""); on {
			between = append(between, s)
		}
	}
	between = append(between, r.TakePrefix("quorum.auth.")...)
	r.replaceByFlags(between, f.SecretFile != "" || f.PeerCA != "" || f.TLS.CA != "", "--secret-file or --peer-ca")
	r.readHostnameChecks()
}

// readHostnameChecks handles the zoo.cfg settings that control whether a
// certificate must match its host name. They are safe to ignore:
//
//   - The ssl.quorum settings concern connections between servers. Members
//     always check that a peer's certificate names the peer's ID, instead of
//     its host name, and these settings cannot loosen that check.
//   - ssl.hostnameVerification is for clients, and has no effect on ZooKeeper's
//     servers either.
func (r *zooReader) readHostnameChecks() {
	for _, key := range [...]string{"ssl.quorum.hostnameVerification", "ssl.quorum.clientHostnameVerification"} {
		if s, _ := r.takeBool(key, ""); s.Key != "" {
			r.ignore(s, "with --peer-ca, a member's certificate must always name its id, and need not name its host")
		}
	}
	r.takeBool("ssl.hostnameVerification", "")
}

// readAuth handles how clients authenticate, and who is a super user.
func (r *zooReader) readAuth() {
	f := r.f
	if s, ok := r.takeFor("DigestAuthenticationProvider.superDigest", "super-digest"); ok {
		f.SuperDigest = s.Value
		if !isDigest(s.Value) {
			r.fail(s.Errorf("expected user:base64hash, as zkctl digest prints it"))
		}
	}
	var needUsers []zoocfg.Setting
	for _, s := range r.TakePrefix("authProvider.") {
		switch strings.TrimPrefix(s.Value, "org.apache.zookeeper.server.auth.") {
		case "SASLAuthenticationProvider":
			needUsers = append(needUsers, s)
		case "DigestAuthenticationProvider", "IPAuthenticationProvider", "X509AuthenticationProvider":
		default:
			r.fail(s.Errorf("there is no provider %q here, only those of digest, ip, sasl and x509", s.Value))
		}
	}
	required, on := r.takeBool("sessionRequireClientSASLAuth", "require-sasl")
	if on {
		f.SASL.Required, needUsers = true, append(needUsers, required)
	}
	enforce, on := r.takeBool("enforce.auth.enabled", "require-sasl")
	if schemes, _ := r.Take("enforce.auth.schemes"); on && schemes.Value != "sasl" {
		r.fail(enforce.Errorf("it is honoured only with enforce.auth.schemes=sasl"))
	} else if on {
		f.SASL.Required, needUsers = true, append(needUsers, enforce)
	}
	// Many guides recommend requireClientAuthScheme, although ZooKeeper has no
	// such setting. Enforcing it would lock out clients that work today, so
	// only warn the user that it provides no protection.
	if s, ok := r.Take("requireClientAuthScheme"); ok && !f.SASL.Required {
		r.ignore(s, "ZooKeeper has no such setting either, so clients get in without SASL; "+
			"sessionRequireClientSASLAuth=true requires it")
	} else if ok && s.Value != "sasl" {
		r.ignore(s, "ZooKeeper has no such setting either")
	}
	supers := r.TakePrefix("superUser.")
	if s, ok := r.Take("superUser"); ok {
		supers = append(supers, s)
	}
	for _, s := range supers {
		if r.given("sasl-super-user") {
			r.ignore(s, "--sasl-super-user overrides it")
		} else {
			f.SASL.SuperUsers, needUsers = append(f.SASL.SuperUsers, s.Value), append(needUsers, s)
		}
	}
	if s, ok := r.Take("sasl.serverconfig"); ok {
		f.jaasSection, needUsers = s.Value, append(needUsers, s)
	}
	r.replaceByFlags(r.TakePrefix("java.security.auth.login.config"), f.JAASFile != "", "--jaas-file")
	if f.JAASFile == "" {
		for _, s := range needUsers {
			r.fail(s.Errorf("it needs --jaas-file, with the file of java.security.auth.login.config"))
		}
	}
}
