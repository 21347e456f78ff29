// SPDX-License-Identifier: Apache-2.0

// Package zkhttp sends HTTP requests to the instances of a service in a
// [recipes.Registry]. Its Transport serves an [http.Client] and an
// [net/http/httputil.ReverseProxy], on a member and on a client of the ensemble:
//
//	search := zkhttp.NewTransport(services, "search")
//	defer search.Close()
//	client := &http.Client{Transport: search}
//	resp, err := client.Get("http://search/hello")
package zkhttp
