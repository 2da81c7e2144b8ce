// Package session defines what a client may do with sessions, apart from any protocol: whose they
// are, how they are labeled, selected and ended, and when an import blocks them.
//
// It builds and reports on commands. The steps that must be atomic are in package store, waiting
// for a session's lock is in package locks, and the three-way merge is in package phpsession.
package session
