package ship

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"net"
	"os"
	"time"
)

const (
	// wantsMax is how many files one request may name. Each is an open file at the receiver, and each request costs a round trip.
	wantsMax = 128
	// requestBytesMax holds wantsMax files.
	requestBytesMax = 32 << 10
	// bufferBytes is the buffer of a stream.
	bufferBytes = 64 << 10
	// stallMax is how long a read or write of a stream may block. It is twice the time after which QUIC gives up on a dead peer.
	stallMax = 20 * time.Second
)

// What a request asks for, and what the answer is.
const (
	opHas      = "has"      // yes or no
	opManifest = "manifest" // the manifest behind its length
	opFiles    = "files"    // for each file no, changed, or else yes, its bytes, and yes or changed
	opCheck    = "check"    // yes after the files were hashed again, or changed and a sentence
)

// The status bytes of an answer.
const yes, no, changed byte = 'y', 'n', 'c'

// request is all that the asking side writes to a stream.
type request struct {
	Op     string `json:"op"`
	Bundle string `json:"bundle"`
	Files  []want `json:"files,omitempty"`
}

type want struct {
	Hash string `json:"hash"`
	Size int64  `json:"size"`
	From int64  `json:"from,omitempty"` // the bytes that the asking side has
}

func (q request) valid() bool {
	for _, w := range q.Files {
		if !isHash(w.Hash) || w.From < 0 || w.From > w.Size {
			return false
		}
	}
	return isHash(q.Bundle) && len(q.Files) <= wantsMax
}

// Handle answers one stream of a peer. The caller closes it.
func (s *Store) Handle(ctx context.Context, conn net.Conn) {
	c := watched{conn, ctx.Err}
	var q request
	if err := json.NewDecoder(io.LimitReader(c, requestBytesMax)).Decode(&q); err != nil || !q.valid() {
		s.cfg.Log.Debug("request for shipped files not read", "err", err)
		return
	}
	out := bufio.NewWriterSize(c, bufferBytes)
	var err error
	if b := s.offered(q.Bundle); b != nil {
		err = b.answer(out, q)
	} else if cached, missing := s.cache(false); missing == nil {
		err = cached.answer(out, q)
	} else {
		err = out.WriteByte(no)
	}
	if flushed := out.Flush(); err != nil || flushed != nil {
		s.cfg.Log.Debug("shipped files not sent", "bundle", q.Bundle, "err", err, "flush", flushed)
	}
}

func (b *Bundle) answer(out *bufio.Writer, q request) error {
	switch q.Op {
	case opHas:
		return out.WriteByte(yes)
	case opManifest:
		return b.manifest.writeTo(out)
	case opFiles:
		for _, w := range q.Files {
			if err := b.send(out, w, func() bool { return b.unchanged(w.Hash) }); err != nil {
				return err
			}
		}
	case opCheck:
		for _, w := range q.Files {
			if failed := b.check(w.Hash); failed != nil {
				_, err := out.WriteString(string(changed) + failed.Error())
				return err
			}
		}
		return out.WriteByte(yes)
	}
	return nil
}

func (c cache) answer(out *bufio.Writer, q request) error {
	switch q.Op {
	case opHas:
		if c.size(q.Bundle) < 0 {
			return out.WriteByte(no)
		}
		return out.WriteByte(yes)
	case opManifest:
		if m := c.manifest(q.Bundle); m != nil {
			return m.writeTo(out)
		}
	case opFiles:
		for _, w := range q.Files {
			if err := c.send(out, w); err != nil {
				return err
			}
		}
	case opCheck:
		for _, w := range q.Files {
			c.verify(w.Hash)
		}
		return out.WriteByte(yes)
	}
	return nil
}

func (c cache) send(out *bufio.Writer, w want) error {
	if c.size(w.Hash) != w.Size {
		return out.WriteByte(no)
	}
	f, err := os.Open(c.file(w.Hash))
	if err != nil {
		return out.WriteByte(no)
	}
	defer f.Close()
	return sendFile(out, f, w, func() bool { return true })
}

// sendFile asks sound after the last byte. It does not hash, since the receiver does.
func sendFile(out *bufio.Writer, f *os.File, w want, sound func() bool) error {
	_ = out.WriteByte(yes) // the next write returns the error
	if _, err := io.CopyN(out, io.NewSectionReader(f, w.From, w.Size-w.From), w.Size-w.From); err != nil {
		return err
	}
	if !sound() {
		return out.WriteByte(changed)
	}
	return out.WriteByte(yes)
}

// watched is a stream that fails when it stalls, or when ended says so.
type watched struct {
	net.Conn
	ended func() error
}

func (c watched) Read(p []byte) (int, error) {
	if err := c.renew(); err != nil {
		return 0, err
	}
	return c.Conn.Read(p)
}

func (c watched) Write(p []byte) (int, error) {
	if err := c.renew(); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

func (c watched) renew() error {
	_ = c.SetDeadline(time.Now().Add(stallMax)) // it fails on a closed stream, and so does what follows
	return c.ended()
}
