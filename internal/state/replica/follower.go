package replica

import (
	"bufio"
	"context"
	"errors"
	"io"
)

var errStale = errors.New("the shard has a later epoch")

// session is a stream from an owner.
type session struct {
	end     context.CancelFunc
	copying bool
}

// Serve applies what an owner sends, until the stream or ctx ends, or another takes its place. It closes conn.
func (r *Replica) Serve(ctx context.Context, conn io.ReadWriteCloser) error {
	defer conn.Close()
	open, end := context.WithCancel(ctx)
	defer end()
	defer context.AfterFunc(open, func() { _ = conn.Close() })()
	s := &session{end: end}
	in := bufio.NewReader(conn)
	hello, err := expect(in, frameHello)
	if err != nil {
		return err
	}
	welcome, err := r.welcome(ctx, s, hello)
	if err != nil {
		return err
	}
	if err := welcome.write(conn); err != nil {
		return err
	}
	for {
		f, err := readFrame(in)
		if err == nil {
			err = r.follow(ctx, s, f)
		}
		if err == nil && f.Type == frameFlush {
			err = f.write(conn)
		}
		if err != nil {
			return err
		}
	}
}

// Reject is Serve for a node whose disk takes no writes. The owner then has it dropped without waiting. Refuse returns when conn has ended.
func Reject(conn io.ReadWriter) error {
	_, err := expect(conn, frameHello)
	if err != nil {
		return err
	}
	err = frame{head: head{Type: frameRefuse}}.write(conn)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, conn)
	return err
}

// welcome makes this node a follower, unless it knows of a later epoch. It trusts an owner whose view of the log is ahead of its own.
func (r *Replica) welcome(ctx context.Context, s *session, hello frame) (_ frame, err error) {
	r.writing.Lock()
	defer r.writing.Unlock()
	r.change(func() {
		if hello.Number < max(r.group.Epoch, r.meta.Epoch) {
			err = errStale
			return
		}
		err = r.err
		r.deposeLocked()
	})
	if err != nil {
		return frame{}, err
	}
	r.admit(s)
	answer := frame{head: head{Type: frameWelcome, Number: r.self.Store, From: hello.To, To: r.meta.Version}}
	if r.last.leads(answer.From, answer.To) {
		answer.batch = r.last.batch
	}
	return answer, r.enter(ctx, hello.Number)
}

// admit ends the present session in favour of s, which may be nil. The caller holds writing.
func (r *Replica) admit(s *session) {
	if r.session != nil {
		r.session.end()
	}
	r.session = s
}

// follow applies one frame.
func (r *Replica) follow(ctx context.Context, s *session, f frame) error {
	r.writing.Lock()
	defer r.writing.Unlock()
	switch {
	case r.session != s:
		return errStale
	case f.Type == frameFlush:
		return nil
	case f.Type == frameCommit && s.copying, f.Type == framePiece && s.copying:
		return r.fail(r.cfg.Local.WriteStaging(ctx, f.batch))
	case f.Type == frameCommit && f.From == r.meta.Version:
		return r.apply(ctx, f)
	case f.Type == frameBegin:
		s.copying = true
		return r.fail(r.cfg.Local.ClearStaging(ctx))
	case f.Type == frameEnd && s.copying:
		s.copying = false
		meta := r.meta
		meta.Version = f.To
		return r.written(r.cfg.Local.PromoteStaging(ctx, meta))
	}
	return errProtocol
}
