// SPDX-License-Identifier: Apache-2.0

// Package zkhttp balances HTTP requests over the instances of a service that is
// registered in a [recipes.Registry]. The registry may use either a member or a
// client of the ensemble.
//
// Use a [Transport] in an [http.Client] or an [net/http/httputil.ReverseProxy],
// and put the service's name in the URL as the host:
//
//	search := zkhttp.NewTransport(services, "search")
//	defer search.Close()
//	client := &http.Client{Transport: search}
//	resp, err := client.Get("http://search/hello")
package zkhttp
