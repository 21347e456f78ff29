// SPDX-License-Identifier: Apache-2.0

package admin

import (
	_ "embed"
	"net/http"
)

//go:embed openapi.json
var openapi []byte

func serveOpenAPI(c *call) error {
	c.w.Header().Set("Content-Type", "application/json")
	c.w.WriteHeader(http.StatusOK)
	return c.writeBody(openapi)
}
