// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"unicode/utf8"

	"github.com/zk/zk/internal/util/surrogate"
)

// maxData limits the size of a request body that holds a znode's data, and
// maxTxn limits the size of a JSON body, such as a transaction. The member may
// enforce a lower limit on data.
const (
	maxData = 3 << 19
	maxTxn  = 4 << 20
)

// checkHeaders rejects a write request whose headers the handler would
// misinterpret. For example, a compressed or partial body would be stored as if
// it were the complete data.
func (c *call) checkHeaders() error {
	if c.route.method == http.MethodGet {
		return nil
	}
	for _, coding := range c.r.Header.Values("Content-Encoding") {
		// Some clients put their charset in Content-Encoding. Accept "utf-8",
		// because it does not change the bytes.
		if coding != "" && !strings.EqualFold(coding, "identity") && !strings.EqualFold(coding, "utf-8") {
			c.w.Header().Set("Accept-Encoding", "identity")
			detail := fmt.Sprintf("Content-Encoding %q is not supported: send the body as it is", coding)
			return reject(http.StatusUnsupportedMediaType, "MediaType", detail)
		}
	}
	if c.r.Header.Get("Content-Range") != "" {
		return badRequest("Content-Range is not supported: send the whole body")
	}
	for _, name := range [...]string{"Idempotency-Key", "Zk-Session", "Zk-Lock"} {
		for _, value := range c.r.Header[name] {
			if value == "" || value != c.r.Header.Get(name) {
				return badRequest("the header " + name + " is empty, or has two values")
			}
		}
	}
	return nil
}

func (c *call) readBody(limit int64) ([]byte, error) {
	b, err := io.ReadAll(http.MaxBytesReader(c.w, c.r.Body, limit))
	if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
		detail := fmt.Sprintf("the body has more than %d bytes", limit)
		return nil, reject(http.StatusRequestEntityTooLarge, "TooLarge", detail)
	}
	if err != nil {
		return nil, badRequest("the body is truncated: " + err.Error())
	}
	return b, nil
}

// rejectBody returns an error if the request has a body other than {} or null.
// Routes that take no body call it, so that parameters which a caller has put
// in the body by mistake are not silently ignored.
func (c *call) rejectBody() error {
	b, err := c.readBody(maxData)
	if text := string(bytes.TrimSpace(b)); text != "" && text != "{}" && text != "null" {
		return badRequest("this request takes no body: parameters belong in the query")
	}
	return err
}

// decodeBody decodes the request body, which must be a single JSON object. It
// is stricter than encoding/json, and rejects unknown fields, duplicate fields
// and invalid Unicode.
func (c *call) decodeBody(to any) error {
	b, err := c.readBody(maxTxn)
	if err != nil {
		return err
	}
	b = bytes.TrimPrefix(b, []byte("\ufeff")) // some editors begin files with a byte order mark
	if !utf8.Valid(b) {
		return badRequest("the body is not UTF-8: send other bytes with the encoding base64")
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(to); err != nil {
		return badRequest("invalid JSON body: " + err.Error())
	}
	if _, err := d.Token(); err != io.EOF {
		return badRequest("unexpected data follows the JSON body")
	}
	if bytes.TrimSpace(b)[0] != '{' {
		return badRequest("the body is not a JSON object")
	}
	if half := surrogate.FindLone(b); half != "" {
		return badRequest(half + " is half of a character: send it with the encoding base64")
	}
	return checkDuplicates(json.NewDecoder(bytes.NewReader(b)))
}

// checkDuplicates reads one valid JSON value from d, and returns an error if an
// object in it has the same field twice. encoding/json would silently use the
// last value. Field names are compared without regard to case, as in
// encoding/json.
func checkDuplicates(d *json.Decoder) error {
	token, _ := d.Token()
	if token != json.Delim('{') && token != json.Delim('[') {
		return nil
	}
	seen := map[string]bool{}
	for d.More() {
		if token == json.Delim('{') {
			key, _ := d.Token()
			name, _ := key.(string)
			folded := strings.ToLower(strings.ToUpper(name))
			if seen[folded] {
				return badRequest(fmt.Sprintf("the field %q is given twice", name))
			}
			seen[folded] = true
		}
		if err := checkDuplicates(d); err != nil {
			return err
		}
	}
	d.Token() // the closing bracket
	return nil
}

func missingField(name string) error { return badRequest(fmt.Sprintf("the field %q is missing", name)) }
