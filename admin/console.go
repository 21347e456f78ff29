// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"crypto/sha256"
	"embed"
	"fmt"
	"net/http"
	"path"
	"strings"
)

// ui holds the web console, which consists of static files and needs no build
// step.
//
//go:embed ui/index.html ui/*.js ui/style.css ui/icon.svg
var ui embed.FS

// policy is the console's Content-Security-Policy. It lets the page load files
// only from its own origin, and forbids inline scripts.
const policy = "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; object-src 'none'"

// serveConsole sends the console's only HTML page. The page's links are
// relative, so a request whose URL does not end with a slash is first
// redirected to the URL with a slash.
func serveConsole(c *call) error {
	requested, _, _ := strings.Cut(c.r.RequestURI, "?")
	if last := path.Base(requested); !strings.HasSuffix(requested, "/") && last != "." {
		c.w.Header().Set("Location", "./"+last+"/")
		c.w.WriteHeader(http.StatusTemporaryRedirect)
		return nil
	}
	return serveFile(c, "index.html")
}

// types maps file extensions to content types. The console does not use package
// mime, whose table may differ from machine to machine.
var types = map[string]string{
	".html": "text/html; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".css": "text/css; charset=utf-8",
	".svg": "image/svg+xml",
}

func serveAsset(c *call) error { return serveFile(c, c.argument()) }

func serveFile(c *call, name string) error {
	b, err := ui.ReadFile("ui/" + name)
	if err != nil {
		return reject(http.StatusNotFound, "NoRoute", "no such file")
	}
	head := c.w.Header()
	head.Set("Content-Security-Policy", policy)
	if done, err := c.checkRead(fmt.Sprintf(`"%x"`, sha256.Sum256(b))); done {
		return err
	}
	head.Set("Content-Type", types[path.Ext(name)])
	return c.writeBody(b)
}
