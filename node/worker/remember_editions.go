package worker

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/responsecache"
	"weir/stream"
)

const (
	// filesLookEvery is how long after an edit of its files a program of mode each may still get the old answers.
	filesLookEvery = 100 * time.Millisecond
	// replyFresh is how long a reply shows that the memory is there. A role of 1,000 calls a second gets replies more often, and never asks.
	replyFresh = 10 * time.Millisecond
	// uselessEditionsMax is how often in a row a role's files may change before an answer is stored. Nobody edits so often.
	uselessEditionsMax = 8
)

var errNoMemory = errors.New("it has remember, which needs a node with --data-dir")

// edition is a role's files between two edits, with the answers that these have given.
type edition struct {
	responsecache.Decider
	memory responsecache.Memory
	heard  atomic.Pointer[time.Time] // The memory has last replied then.
}

// noteReply notes that the memory has replied.
func (e *edition) noteReply() { e.heard.Store(new(time.Now())) }

// awaitMemory returns once the memory has replied a moment ago. A line may have waited long for its turn, and a call that begins after the
// store has gone would be paid twice. It asks for a key that no line has, so it waits for no other call.
func (e *edition) awaitMemory(ctx context.Context) error {
	if time.Since(*e.heard.Load()) < replyFresh {
		return nil
	}
	var probe responsecache.Key
	_, _ = rand.Read(probe[:]) // It never fails.
	if _, _, err := e.memory.Recall(ctx, probe); err != nil {
		return err
	}
	e.memory.Release(probe)
	e.noteReply()
	return nil
}

// editions follows the edits of a role's files, so that no answer is stored under other files than it has come from. A process of
// mode each reads them when it starts. So does one that stays: then an edit counts once a further process has answered, and all
// older ones are replaced. Its methods may be called concurrently.
type editions struct {
	cfg   Remember
	log   *slog.Logger
	stays *resident // nil: each call reads the files anew

	mu        sync.Mutex // It is held while the files are read, since no call may go on meanwhile.
	open      responsecache.Opener
	newest    *edition  // nil until the first line
	looked    time.Time // The last look at the files began then,
	processes uint64    // when so many processes had answered.
	useless   int       // So many editions in a row have stored nothing,
	changed   string    // the last one because of this file.
}

// begin takes the store for a start of the role.
func (e *editions) begin(open responsecache.Opener) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.open = open
	e.newest = nil
	e.useless = 0
}

// current returns the edition for the next line.
func (e *editions) current() (*edition, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case e.open == nil:
		return nil, &stream.ConfigError{Err: errNoMemory}
	case e.useless >= uselessEditionsMax:
		return nil, &stream.ConfigError{Err: fmt.Errorf("its file %s changes with each call, so no answer can be remembered: "+
			"if the program writes that file, leave its name out of the role", e.changed)}
	case e.newest == nil || e.newest.memory == nil:
		e.renewLocked()
	default:
		e.lookLocked(time.Now().Add(-filesLookEvery))
	}
	if e.newest.memory == nil { // The nodes with data directories have left since the role began.
		return nil, stream.Retry(0, errNoMemory)
	}
	return e.newest, nil
}

// confirm reports whether a call that has just ended was answered by the files of an edition.
func (e *editions) confirm(of *edition) bool {
	ended := time.Now()
	e.mu.Lock()
	defer e.mu.Unlock()
	if of != e.newest {
		return false
	}
	e.lookLocked(ended)
	if of == e.newest {
		e.useless = 0
	}
	return of == e.newest
}

// lookLocked begins a new edition if the files have changed, unless it is known what they were like at a time.
func (e *editions) lookLocked(at time.Time) {
	if e.stays != nil {
		processes := e.stays.answering.Load()
		if processes == e.processes {
			return
		}
		e.processes = processes
	} else if e.looked.After(at) {
		return
	}
	e.looked = time.Now()
	if file := e.newest.Changed(); file != "" {
		e.log.Warn("a file of the role has changed, so its lines are asked anew", "file", file)
		e.useless++
		e.changed = file
		e.renewLocked()
	}
}

func (e *editions) renewLocked() {
	e.looked = time.Now()
	decider := e.cfg.Decide()
	e.newest = &edition{Decider: decider, memory: e.open(decider.Digest, e.cfg.MaxAge)}
	if e.stays != nil {
		e.stays.edition.Add(1)
	}
}
