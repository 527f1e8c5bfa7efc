package cachestore

// This file carries the reports of a node to the ImportLists of its run.

import (
	"context"
	"encoding/json"
	"maps"
	"path/filepath"
	"slices"

	"weir/internal/base/wait"
	"weir/internal/responsecache/importlist"
	"weir/internal/responsecache/readlist"
	"weir/internal/state/store"
)

// importsKey is the key of a message with a report. No journal key starts with it.
const importsKey = "\xffimports"

// ImportReporter returns the reporter for a role, or nil unless its pipeline is a single run with a data directory.
func (s *Service) ImportReporter(pipeline, role string) importlist.Reporter {
	if s.cfg.OfRun {
		return func(ctx context.Context, report importlist.Report) (importlist.Reply, error) {
			return s.storeImports(ctx, role, report)
		}
	}
	locate := func() storeLocation { return s.locateRunStore(pipeline, false) }
	if s.scope(pipeline) != "" || locate().node == "" {
		return nil
	}
	return func(ctx context.Context, report importlist.Report) (reply importlist.Reply, _ error) {
		text, _ := json.Marshal(report) // cannot fail for these types
		m, err := s.sendWithRetry(ctx, locate, message{op: opFindChunks, role: role, key: []byte(importsKey), value: text})
		if err == nil && m.op == opFound {
			err = json.Unmarshal(m.value, &reply)
		}
		return reply, err
	}
}

// reportsImports reports whether the value of m is an importlist.Report.
func (m *message) reportsImports() bool { return m.op == opFindChunks && string(m.key) == importsKey }

// serveImports handles the report of a node on another machine.
func (s *Service) serveImports(ctx context.Context, r request) error {
	var report importlist.Report
	if json.Unmarshal(r.value, &report) != nil || !s.cfg.OfRun {
		return errMalformedMessage
	}
	// A module that was not shipped counts as installed on that machine, unless this one has the same file.
	report.Modules = slices.DeleteFunc(report.Modules, func(m importlist.Module) bool {
		return isForeignFact(readlist.KeyOf(readlist.File, m.Path), readlist.Fact{Digest: m.Digest})
	})
	if report.Reads != nil {
		maps.DeleteFunc(report.Reads.Facts, isForeignFact)
	}
	reply, err := s.storeImports(ctx, r.role, report)
	if err == nil {
		text, _ := json.Marshal(reply) // cannot fail for these types
		r.reply(text, true)
	}
	return err
}

// isForeignFact reports whether a fact is about something that was not shipped, and that is different on this machine. The next
// run could not compare that.
func isForeignFact(key readlist.Key, fact readlist.Fact) bool {
	kind, name := key.Split()
	if kind == readlist.Listing || kind == readlist.Presence || kind != readlist.Variable && !filepath.IsAbs(name) {
		return false
	}
	here := readlist.Source{LookUp: readlist.InheritedValue}
	return here.Ask(key, fact).Digest != fact.Digest
}

// storeImports adds a report to the lists in this node's directory. Like a commit, it waits while the disk is full, and any
// other error stops the node.
func (s *Service) storeImports(ctx context.Context, role string, report importlist.Report) (reply importlist.Reply, _ error) {
	for {
		var err error
		if report.Reads != nil {
			err = UpdateReadLists(s.cfg.Dir, func(lists *ReadLists) { lists.apply(role, *report.Reads) })
		} else {
			err = UpdateImportLists(s.cfg.Dir, func(lists *ImportLists) { reply = lists.apply(role, report) })
		}
		if !store.IsDiskFull(err) {
			if err != nil {
				s.cancel(err)
			}
			return reply, err
		}
		s.warnWaiting()
		if err := wait.Sleep(ctx, maxRetryDelay); err != nil {
			return reply, err
		}
	}
}
