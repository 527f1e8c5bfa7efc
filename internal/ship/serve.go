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
	// maxFilesPerRequest limits the files in one request. A higher limit would save round trips, but the downloader keeps
	// all files of a request open.
	maxFilesPerRequest = 128
	// maxRequestBytes is enough for a request with maxFilesPerRequest files.
	maxRequestBytes = 32 << 10
	// streamBufferBytes is the size of the read and write buffers of a stream.
	streamBufferBytes = 64 << 10
	// fileBufferBytes is how much of a single file is sent with one write.
	fileBufferBytes = 256 << 10
	// streamStallTimeout is how long one read or write may block. It is twice the time after which QUIC declares a
	// silent peer dead.
	streamStallTimeout = 20 * time.Second
	// keepaliveInterval is how often a node that is still working on a request shows that.
	keepaliveInterval = streamStallTimeout / 4
)

// The operations of the protocol with which nodes download bundles (a manifest and its files) from each other. Each
// stream carries one JSON request and its binary response.
const (
	// opHasBundle queries whether the peer has the bundle. The response is statusOK or statusMissing.
	opHasBundle = "has"
	// opGetManifest requests the manifest, which is returned with a length prefix.
	opGetManifest = "manifest"
	// opGetFiles requests file contents. For each file, the response is statusMissing, statusChanged, or statusOK followed
	// by the content and a final statusOK or statusChanged.
	opGetFiles = "files"
	// opRehashFiles has the peer hash its files again, after their content has arrived with the wrong hash. The response is
	// statusOK, or statusChanged followed by an error message.
	opRehashFiles = "check"
	// opLocateFile queries whether the peer serves a single file, which is in no bundle. The response is a fileResponse.
	opLocateFile = "locate"
	// opStreamFile is like opLocateFile, but the content follows, up to the end of the stream.
	opStreamFile = "stream"
)

// The status bytes of a response. The node that has built a bundle serves it straight from the user's own files, the
// originals. statusChanged means that the user has modified one of them since the bundle was built.
const statusOK, statusMissing, statusChanged byte = 'y', 'n', 'c'

// shipRequest is the only message that the downloading side writes to a stream.
type shipRequest struct {
	Op     string        `json:"op"`
	Bundle string        `json:"bundle"` // hash of the manifest
	Files  []fileRequest `json:"files,omitempty"`

	Key  []byte `json:"key,omitempty"`  // names a single file
	From int64  `json:"from,omitempty"` // offset in that file
	// TakesLong requests keepalives until the response.
	TakesLong bool `json:"takes_long,omitempty"`
}

func (r shipRequest) isForSingleFile() bool { return r.Op == opLocateFile || r.Op == opStreamFile }

// fileRequest identifies one requested file by its content hash.
type fileRequest struct {
	Hash string `json:"hash"`
	Size int64  `json:"size"`
	From int64  `json:"from,omitempty"` // offset at which to resume, which is the number of bytes already received
}

func (r shipRequest) isValid() bool {
	for _, file := range r.Files {
		if !isHash(file.Hash) || file.From < 0 || file.From > file.Size {
			return false
		}
	}
	return (isHash(r.Bundle) || r.isForSingleFile()) && r.From >= 0 && len(r.Files) <= maxFilesPerRequest
}

// Handle serves one request from a peer. If this node has built the bundle and currently offers it to its peers, the
// data comes from the original files. Otherwise it comes from the cache of downloaded bundles. The caller must close conn.
func (s *Store) Handle(ctx context.Context, conn net.Conn) {
	c := timeoutConn{conn, ctx.Err}
	var req shipRequest
	if err := json.NewDecoder(io.LimitReader(c, maxRequestBytes)).Decode(&req); err != nil || !req.isValid() {
		s.cfg.Log.Debug("request for shipped files not read", "err", err)
		return
	}
	if req.isForSingleFile() {
		if err := s.serveFile(ctx, c, req); err != nil {
			s.cfg.Log.Debug("file not sent", "err", err)
		}
		return
	}
	out := bufio.NewWriterSize(c, streamBufferBytes)
	var err error
	if b := s.findOffer(req.Bundle); b != nil {
		err = b.serveRequest(out, req)
	} else if cache, cacheErr := s.findAndOpenCache(false); cacheErr == nil { // false: do not create the cache directory
		err = cache.serveRequest(out, req)
	} else {
		err = out.WriteByte(statusMissing)
	}
	if flushErr := out.Flush(); err != nil || flushErr != nil {
		s.cfg.Log.Debug("shipped files not sent", "bundle", req.Bundle, "err", err, "flush", flushErr)
	}
}

// serveRequest responds from the bundle's original files.
func (b *Bundle) serveRequest(out *bufio.Writer, req shipRequest) error {
	switch req.Op {
	case opHasBundle:
		return out.WriteByte(statusOK)
	case opGetManifest:
		return b.manifest.writeTo(out)
	case opGetFiles:
		for _, file := range req.Files {
			if err := b.sendFile(out, file, func() bool { return b.isUnchanged(file.Hash) }); err != nil {
				return err
			}
		}
	case opRehashFiles:
		for _, file := range req.Files {
			if checkErr := b.rehash(file.Hash); checkErr != nil {
				_, err := out.WriteString(string(statusChanged) + checkErr.Error())
				return err
			}
		}
		return out.WriteByte(statusOK)
	}
	return nil
}

// serveRequest responds from the cache. For opRehashFiles, it removes corrupt files and always reports statusOK.
func (c cacheDir) serveRequest(out *bufio.Writer, req shipRequest) error {
	switch req.Op {
	case opHasBundle:
		if c.fileSize(req.Bundle) < 0 { // the manifest is not cached; it is stored last, after all files
			return out.WriteByte(statusMissing)
		}
		return out.WriteByte(statusOK)
	case opGetManifest:
		if m := c.loadManifest(req.Bundle); m != nil {
			return m.writeTo(out)
		}
	case opGetFiles:
		for _, file := range req.Files {
			if err := c.sendFile(out, file); err != nil {
				return err
			}
		}
	case opRehashFiles:
		for _, file := range req.Files {
			c.verifyOrRemove(file.Hash)
		}
		return out.WriteByte(statusOK)
	}
	return nil
}

func (c cacheDir) sendFile(out *bufio.Writer, req fileRequest) error {
	if c.fileSize(req.Hash) != req.Size {
		return out.WriteByte(statusMissing)
	}
	f, err := os.Open(c.filePath(req.Hash))
	if err != nil {
		return out.WriteByte(statusMissing)
	}
	defer f.Close()
	return writeFileContent(out, f, req, func() bool { return true })
}

// writeFileContent writes statusOK and the requested range of f, and then a final status that depends on isIntact.
// It does not hash the content, because the receiver does.
func writeFileContent(out *bufio.Writer, f io.ReaderAt, req fileRequest, isIntact func() bool) error {
	_ = out.WriteByte(statusOK) // the next write returns the error
	if _, err := io.CopyN(out, io.NewSectionReader(f, req.From, req.Size-req.From), req.Size-req.From); err != nil {
		return err
	}
	if !isIntact() {
		return out.WriteByte(statusChanged)
	}
	return out.WriteByte(statusOK)
}

// timeoutConn is a connection whose reads and writes fail if they stall for streamStallTimeout, or once ctxErr
// returns an error.
type timeoutConn struct {
	net.Conn
	ctxErr func() error
}

func (c timeoutConn) Read(p []byte) (int, error) {
	if err := c.extendDeadline(); err != nil {
		return 0, err
	}
	return c.Conn.Read(p)
}

func (c timeoutConn) Write(p []byte) (int, error) {
	if err := c.extendDeadline(); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

func (c timeoutConn) extendDeadline() error {
	_ = c.SetDeadline(time.Now().Add(streamStallTimeout)) // fails only on a closed stream, where the next read or write fails too
	return c.ctxErr()
}
