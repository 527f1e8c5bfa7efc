package replica

import (
	"bufio"
	"context"
	"errors"
	"io"
)

var errStaleEpoch = errors.New("the shard has a later epoch")

// followerSession is the receiving end of a replication stream from a shard's owner. A follower (the backup, or a
// candidate to become the backup) applies frames from only one session at a time, so a new owner fences off the old
// one.
//
// A stream begins with a handshake: the owner sends a hello frame, and the follower responds with a welcome. Both state
// the version of their store, which each commit advances. If one store lacks more than the last commit, the owner sends
// a full copy of its own. After that it sends each new commit.
type followerSession struct {
	cancel context.CancelFunc
	// copying is set during a full copy. Writes then go to a staging area, which replaces the store's contents at the end.
	copying bool
}

// Serve runs the follower's side of the protocol: it completes the handshake, and applies what the owner sends. It
// returns when the stream fails, ctx is done, or another stream replaces this one. It closes conn.
func (r *Replica) Serve(ctx context.Context, conn io.ReadWriteCloser) error {
	defer conn.Close()
	sessionCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(sessionCtx, func() { _ = conn.Close() })()
	s := &followerSession{cancel: cancel}
	in := bufio.NewReader(conn)
	hello, err := expectFrame(in, frameHello)
	if err != nil {
		return err
	}
	welcome, err := r.acceptOwner(ctx, s, hello)
	if err != nil {
		return err
	}
	if err := welcome.writeTo(conn); err != nil {
		return err
	}
	for {
		f, err := readFrame(in)
		if err == nil {
			err = r.applyFrame(ctx, s, f)
		}
		if err == nil && f.Type == frameFlush {
			err = f.writeTo(conn)
		}
		if err != nil {
			return err
		}
	}
}

// Reject is called instead of Serve on a node whose disk accepts no writes. It declines the handshake, so that the owner
// can get this node removed from the shard's replicas without waiting for a timeout. Reject returns when the owner has
// closed conn.
func Reject(conn io.ReadWriter) error {
	_, err := expectFrame(conn, frameHello)
	if err != nil {
		return err
	}
	err = frame{frameHeader: frameHeader{Type: frameReject}}.writeTo(conn)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, conn)
	return err
}

// acceptOwner handles an owner's hello, and returns the welcome frame. Unless the hello has an outdated epoch, this
// node becomes a follower and stores the epoch. An epoch that this node has not yet seen in the Raft log is accepted,
// because the owner may have applied more of the log.
func (r *Replica) acceptOwner(ctx context.Context, s *followerSession, hello frame) (_ frame, err error) {
	r.writeMu.Lock()
	defer r.writeMu.Unlock()
	r.updateAndNotify(func() {
		// In a hello, Number is the owner's epoch. r.group has the epoch from the Raft log, and r.meta the one in the store.
		if hello.Number < max(r.group.Epoch, r.meta.Epoch) {
			err = errStaleEpoch
			return
		}
		err = r.err      // non-nil if the replica has stopped
		r.deposeLocked() // If this node was the shard's owner, it no longer is.
	})
	if err != nil {
		return frame{}, err
	}
	r.replaceSession(s)
	// The welcome carries the ID of this node's store in Number, the owner's version from the hello in From, and this node's
	// version in To.
	welcome := frame{frameHeader: frameHeader{Type: frameWelcome, Number: r.self.Store, From: hello.To, To: r.meta.Version}}
	// An owner and its backup write each commit concurrently, so this node may have one that the owner failed to store. If
	// that is the only difference, send the commit back.
	if r.lastCommit.isCommitBetween(welcome.From, welcome.To) {
		welcome.batch = r.lastCommit.batch
	}
	return welcome, r.persistEpoch(ctx, hello.Number)
}

// replaceSession cancels the current session and makes s, which may be nil, the current one. r.writeMu must be held.
func (r *Replica) replaceSession(s *followerSession) {
	if r.session != nil {
		r.session.cancel()
	}
	r.session = s
}

// applyFrame applies one frame from the owner to the store, provided that s is still the current session.
func (r *Replica) applyFrame(ctx context.Context, s *followerSession, f frame) error {
	r.writeMu.Lock()
	defer r.writeMu.Unlock()
	switch {
	case r.session != s:
		return errStaleEpoch
	case f.Type == frameFlush: // Serve echoes the frame, which acknowledges all earlier ones.
		return nil
	case f.Type == frameCommit && s.copying, f.Type == frameCopyChunk && s.copying:
		return r.stopOnError(r.cfg.Local.WriteStaging(ctx, f.batch)) // A failed write stops the replica.
	case f.Type == frameCommit && f.From == r.meta.Version: // A commit changes version From into version To.
		return r.applyCommit(ctx, f)
	case f.Type == frameCopyBegin:
		s.copying = true
		return r.stopOnError(r.cfg.Local.ClearStaging(ctx))
	case f.Type == frameCopyEnd && s.copying:
		s.copying = false
		meta := r.meta
		meta.Version = f.To
		return r.afterWrite(r.cfg.Local.PromoteStaging(ctx, meta)) // afterWrite reloads r.meta, and stops the replica if the write failed.
	}
	return errProtocol
}
