// SPDX-License-Identifier: Apache-2.0

// Package call runs a recipe's calls on a session. It decides when a call moves
// to the next session ([OnSession]), how it retries after a limit or an ACL has
// rejected it ([RetryAtLimit], [RetryWhileDenied]), and how long it may clean
// up once its context is done ([FinishContext]). It also has the reads that
// many recipes share, such as [ReadChildren].
//
// Of the packages in recipes/internal, it may import only fault and subtree.
package call
