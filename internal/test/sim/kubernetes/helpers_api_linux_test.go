// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
)

// object is JSON for the API server.
type object = map[string]any

// apiClient talks only to the test's own server, which signs its certificate itself.
var apiClient = &http.Client{Transport: &http.Transport{
	TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, MaxIdleConnsPerHost: 16,
}}

// api is a client of the API server.
type api struct{ url, token string }

func (a api) open(method, path string, body object) (io.ReadCloser, error) {
	text, err := json.Marshal(body)
	if err != nil {
		return nil, err
	}
	r, err := http.NewRequest(method, a.url+path, bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Authorization", "Bearer "+a.token)
	if method == "PATCH" {
		r.Header.Set("Content-Type", "application/strategic-merge-patch+json")
	}
	return successful(apiClient.Do(r))
}

func (a api) call(method, path string, body object) error {
	answer, err := a.open(method, path, body)
	return decode(answer, err, nil)
}

func (a api) get(path string, into any) error {
	answer, err := a.open("GET", path, nil)
	return decode(answer, err, into)
}

// successful returns the body of a response, unless it reports a failure.
func successful(r *http.Response, err error) (io.ReadCloser, error) {
	if err != nil {
		return nil, err
	}
	if r.StatusCode >= 300 {
		defer r.Body.Close()
		text, _ := io.ReadAll(r.Body)
		return nil, fmt.Errorf("%s %s: %s: %s", r.Request.Method, r.Request.URL, r.Status, bytes.TrimSpace(text))
	}
	return r.Body, nil
}

// decode reads the body that came without an error, as JSON unless into is nil.
func decode(body io.ReadCloser, err error, into any) error {
	if err != nil {
		return err
	}
	defer body.Close()
	text, err := io.ReadAll(body)
	if err != nil || into == nil {
		return err
	}
	return json.Unmarshal(text, into)
}

// mirror is a copy of all objects of one kind.
type mirror[T interface{ meta() metadata }] struct {
	byUID sync.Map
}

// follow keeps the copy current until the API server stops.
func (m *mirror[T]) follow(c *controlPlane, path string) error {
	stream, err := c.open("GET", path+"?watch&resourceVersion=0&timeoutSeconds=86400", nil)
	if err != nil {
		return err
	}
	c.watches.Go(func() {
		defer stream.Close()
		for events := json.NewDecoder(stream); ; {
			var e struct {
				Type   string
				Object T
			}
			switch {
			case events.Decode(&e) != nil:
				return
			case e.Type == "DELETED":
				m.byUID.Delete(e.Object.meta().UID)
			default:
				m.byUID.Store(e.Object.meta().UID, e.Object)
			}
		}
	})
	return nil
}

func (m *mirror[T]) get(uid string) (T, bool) {
	stored, _ := m.byUID.Load(uid)
	o, ok := stored.(T)
	return o, ok
}

// in returns the objects of a namespace, ordered by name.
func (m *mirror[T]) in(namespace string) (objects []T) {
	for _, stored := range m.byUID.Range {
		if o := stored.(T); o.meta().Namespace == namespace {
			objects = append(objects, o)
		}
	}
	slices.SortFunc(objects, func(a, b T) int { return strings.Compare(a.meta().Name, b.meta().Name) })
	return objects
}
