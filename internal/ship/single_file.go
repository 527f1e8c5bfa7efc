package ship

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"sync"

	"weir/internal/base/wait"
	"weir/topology"
)

// Besides bundles, the protocol transfers single files that are in no cache. The downloader names one by a key that only
// Config.OpenFile of the serving node interprets, and verifies the content itself.

// ErrNotServed means that a node has no file for a key.
var ErrNotServed = errors.New("the node does not have the file")

// Location tells a node on the same machine where to find a file. Path is empty if the file is not on a local disk.
type Location struct {
	Path    []byte `json:"path,omitempty"`    // bytes, because a path need not be UTF-8
	Version string `json:"version,omitempty"` // distinguishes the file from any other at that path
	// Reply is whatever else Config.OpenFile responds to its key. It may be a secret.
	Reply json.RawMessage `json:"reply,omitempty"`
}

// fileResponse is the first line of the response to opLocateFile and opStreamFile.
type fileResponse struct {
	Location
	Missing   bool   `json:"missing,omitempty"`
	Rejection string `json:"rejection,omitempty"` // why the file can never be sent
}

// serveFile responds to opLocateFile or opStreamFile. After a transient error, it sends nothing.
func (s *Store) serveFile(ctx context.Context, out io.Writer, req shipRequest) error {
	encoder := json.NewEncoder(out)
	if s.cfg.OpenFile == nil {
		return encoder.Encode(fileResponse{Missing: true})
	}
	file, location, err := s.openFile(ctx, out, req)
	if err == nil {
		defer file.Close()
	}
	var firstByte []byte
	if err == nil && req.Op == opStreamFile { // A read error that has ended an earlier response recurs here, where it can be reported.
		firstByte, err = io.ReadAll(io.LimitReader(file, 1))
	}
	switch {
	case errors.Is(err, ErrNotServed):
		return encoder.Encode(fileResponse{Missing: true})
	case errors.Is(err, ErrRejected):
		return encoder.Encode(fileResponse{Rejection: err.Error()})
	case err != nil:
		return err
	}
	if err := encoder.Encode(fileResponse{Location: location}); err != nil || req.Op == opLocateFile {
		return err
	}
	if _, err := out.Write(firstByte); err != nil {
		return err
	}
	_, err = io.CopyBuffer(out, struct{ io.Reader }{file}, make([]byte, fileBufferBytes)) // File.WriteTo would use a small buffer.
	return err
}

// openFile calls Config.OpenFile. If the request takes long, it meanwhile sends spaces, which the response may begin with. They
// keep the stream from stalling, and their failure shows that the peer no longer waits.
func (s *Store) openFile(ctx context.Context, out io.Writer, req shipRequest) (io.ReadCloser, Location, error) {
	if !req.TakesLong {
		return s.cfg.OpenFile(ctx, req.Key, req.From)
	}
	var keepalive sync.WaitGroup
	defer keepalive.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	keepalive.Go(func() {
		for wait.Sleep(ctx, keepaliveInterval) == nil {
			if _, err := io.WriteString(out, " "); err != nil {
				cancel()
			}
		}
	})
	return s.cfg.OpenFile(ctx, req.Key, req.From)
}

// LocateFile queries a node for a file. The error is ErrNotServed, matches ErrRejected, or is transient.
func (s *Store) LocateFile(ctx context.Context, id topology.NodeID, key []byte) (Location, error) {
	return s.locate(ctx, id, shipRequest{Op: opLocateFile, Key: key})
}

// AwaitFile is LocateFile for a key that makes the node work for longer than a stream may stall.
func (s *Store) AwaitFile(ctx context.Context, id topology.NodeID, key []byte) (Location, error) {
	return s.locate(ctx, id, shipRequest{Op: opLocateFile, Key: key, TakesLong: true})
}

func (s *Store) locate(ctx context.Context, id topology.NodeID, req shipRequest) (location Location, err error) {
	err = s.roundTrip(ctx, id, req, func(in *bufio.Reader) (err error) {
		location, err = readFileResponse(in)
		return err
	})
	return location, err
}

// StreamFile copies a node's file to w, starting at the offset from. Errors are as for LocateFile. The content may end early
// without an error, so the caller must count the bytes.
func (s *Store) StreamFile(ctx context.Context, id topology.NodeID, key []byte, from int64, w io.Writer) error {
	return s.roundTrip(ctx, id, shipRequest{Op: opStreamFile, Key: key, From: from}, func(in *bufio.Reader) error {
		if _, err := readFileResponse(in); err != nil {
			return err
		}
		_, err := in.WriteTo(w)
		return err
	})
}

func readFileResponse(in *bufio.Reader) (Location, error) {
	var response fileResponse
	line, err := in.ReadSlice('\n') // limited by the size of the buffer
	if err == nil {
		err = json.Unmarshal(line, &response)
	}
	switch {
	case err != nil:
		return Location{}, err
	case response.Missing:
		return Location{}, ErrNotServed
	case response.Rejection != "":
		return Location{}, Reject(response.Rejection)
	}
	return response.Location, nil
}
