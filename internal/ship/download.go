package ship

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/reasoncode"
	"weir/topology"
)

const (
	// maxConcurrentQueries is how many peers are queried for a bundle concurrently, so that a few dead peers cause no
	// delay.
	maxConcurrentQueries = 16
	// maxRepairAttempts is how many times one call downloads files again after finding them corrupt in the cache.
	maxRepairAttempts = 2
	// maxErrorTextBytes bounds the error message from a peer. It is enough for a sentence with a quoted file name.
	maxErrorTextBytes = 8 << 10
)

// bundleDownload is the state of one attempt to copy a bundle (a manifest and its files) from peers into the cache, the
// directory in which a Store keeps bundles on this machine. The download proceeds in rounds:
//
//  1. Query all peers for the bundle (peersWithBundle).
//  2. Get the manifest from a peer that has it, and reserve space in the cache (fetchManifest).
//  3. Download the missing files from one peer after another, resuming any partial files (downloadFrom).
//  4. If files are still missing, have each peer that sent a bad file verify its copy.
//
// Rounds repeat with backoff until the bundle is complete, or until the timeout Config.Patience passes without
// progress.
type bundleDownload struct {
	*Store
	cache            cacheDir
	hash             string
	needsWorkingCopy bool // also copy the files into a private directory, in which a role can run

	lease       *bundleLease                      // keeps the cache from evicting the files; nil until the manifest is known
	badFiles    map[topology.NodeID][]fileRequest // by peer, the files that were corrupt or changed in this round
	lastPeerErr error                             // for the error message if the download stalls
}

// acquireBundle downloads the files of a bundle that the cache lacks, and returns a lease that keeps the cache from
// evicting them. If needsWorkingCopy is set, it also copies them into a private directory. The copying checks the hash of
// each cached file, and any corrupt ones are downloaded again.
func (s *Store) acquireBundle(ctx context.Context, hash string, needsWorkingCopy bool) (*bundleLease, error) {
	if !isHash(hash) {
		return nil, rejectf("%.80q is not the hash of shipped files", hash)
	}
	c, err := s.findAndOpenCache(true) // creates the directory if necessary
	if err != nil {
		return nil, err
	}
	d := &bundleDownload{Store: s, cache: c, hash: hash, needsWorkingCopy: needsWorkingCopy}
	if m := c.loadManifest(hash); m != nil {
		if d.lease, err = s.acquireLease(ctx, c, m, needsWorkingCopy); err != nil {
			return nil, err
		}
	}
	for range 1 + maxRepairAttempts {
		if err = d.downloadMissing(ctx); err == nil && needsWorkingCopy {
			err = d.lease.createWorkingCopy(ctx)
		}
		if !errors.Is(err, errHashMismatch) {
			break
		}
	}
	if err != nil && d.lease != nil {
		d.lease.release()
	}
	return d.lease, c.wrapDiskFull(err)
}

// downloadMissing runs rounds until the cache has all files of the bundle, and then stores the manifest.
func (d *bundleDownload) downloadMissing(ctx context.Context) error {
	backoff := wait.Backoff{Min: 20 * time.Millisecond, Max: time.Second}
	fewestMissingBytes, progressAt := int64(math.MaxInt64), time.Now()
	for d.missingBytes() > 0 {
		if err := d.runRound(ctx); err != nil {
			return err
		}
		missing := d.missingBytes()
		switch {
		case missing == 0:
			continue
		case missing < fewestMissingBytes:
			fewestMissingBytes, progressAt = missing, time.Now()
			backoff.Reset()
		case time.Since(progressAt) >= d.cfg.Patience && d.lastPeerErr != nil:
			return reasoncode.Errorf(reasoncode.FilesUnavailable,
				"no node sends the shipped files %.12s: %v", d.hash, d.lastPeerErr)
		case time.Since(progressAt) >= d.cfg.Patience:
			return reasoncode.Errorf(reasoncode.FilesUnavailable,
				"no node that is alive has the shipped files %.12s: start one that had them, or ship them again", d.hash)
		}
		if err := wait.Sleep(ctx, backoff.Next()); err != nil {
			return err
		}
	}
	return d.cache.storeManifest(ctx, d.lease.manifest, false) // false: no fsync, since a lost manifest can be downloaded again
}

// missingBytes returns the number of bytes that remain to be downloaded, or math.MaxInt64 while the manifest is
// unknown.
func (d *bundleDownload) missingBytes() int64 {
	if d.lease == nil {
		return math.MaxInt64
	}
	return d.cache.missingBytes(d.lease.manifest.uniqueFiles)
}

// runRound tries each peer that has the bundle, and returns only errors that must end the download.
//
// The peer may be the user's CLI process, which serves the bundle directly from the user's original files. If that
// process hashes a file again and finds it edited, the bundle fails permanently. Peers that sent a bad file are therefore
// told to rehash it (opRehashFiles) only if no other peer could supply it.
func (d *bundleDownload) runRound(ctx context.Context) error {
	d.badFiles = make(map[topology.NodeID][]fileRequest)
	for id := range d.peersWithBundle(ctx) {
		err := d.downloadFrom(ctx, id)
		// Another peer cannot help after a local disk error or a permanent error (ErrRejected).
		if _, isLocal := errors.AsType[diskError](err); isLocal || errors.Is(err, ErrRejected) {
			return err
		}
		if err != nil && ctx.Err() == nil {
			d.lastPeerErr = fmt.Errorf("%s: %w", id, err)
			d.cfg.Log.Warn("shipped files did not arrive, trying other nodes", "peer", id, "err", err)
		}
		if d.missingBytes() == 0 {
			return nil
		}
	}
	for id, files := range d.badFiles {
		for batch := range slices.Chunk(files, maxFilesPerRequest) {
			if err := d.requestBundle(ctx, id, opRehashFiles, batch, readRehashResponse); errors.Is(err, ErrRejected) {
				return err
			}
		}
	}
	return context.Cause(ctx)
}

// readRehashResponse reads the response to opRehashFiles. It returns a permanent error if the peer reports that a file
// has changed.
func readRehashResponse(in *bufio.Reader) error {
	text, err := io.ReadAll(io.LimitReader(in, maxErrorTextBytes))
	if err == nil && len(text) > 1 && text[0] == statusChanged {
		return rejectionError(text[1:])
	}
	return err
}

// peersWithBundle yields the peers that have the bundle, in the order in which they respond. Peers are queried in
// random order, which spreads the load.
func (d *bundleDownload) peersWithBundle(ctx context.Context) iter.Seq[topology.NodeID] {
	return func(yield func(topology.NodeID) bool) {
		peers := d.cfg.Peers()
		toQuery, found := make(chan topology.NodeID, len(peers)), make(chan topology.NodeID) // toQuery can buffer all peers
		for _, i := range rand.Perm(len(peers)) {
			toQuery <- peers[i]
		}
		close(toQuery)
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var group sync.WaitGroup
		for range min(maxConcurrentQueries, len(peers)) {
			group.Go(func() { // exits when toQuery is empty; after cancel it skips the rest
				for id := range toQuery {
					if ctx.Err() == nil && d.peerHasBundle(ctx, id) {
						found <- id // cannot block forever: the loop below drains found
					}
				}
			})
		}
		go func() { group.Wait(); close(found) }()
		for id := range found {
			if ctx.Err() == nil && !yield(id) {
				cancel()
			}
		}
	}
}

func (d *bundleDownload) peerHasBundle(ctx context.Context, id topology.NodeID) bool {
	var status byte
	err := d.requestBundle(ctx, id, opHasBundle, nil, func(in *bufio.Reader) (err error) {
		status, err = in.ReadByte()
		return err
	})
	return err == nil && status == statusOK
}

// downloadFrom downloads all missing files that one peer has. Several nodes on a machine may share the cache, so each
// download locks its partial files. downloadFrom waits for the files that another download has locked.
func (d *bundleDownload) downloadFrom(ctx context.Context, id topology.NodeID) error {
	if d.lease == nil {
		if err := d.fetchManifest(ctx, id); err != nil {
			return err
		}
	}
	for files := d.lease.manifest.uniqueFiles; len(files) > 0; {
		var partials []*partialFile
		var locked []manifestEntry
		var err error
		for ; len(files) > 0 && len(partials) < maxFilesPerRequest && err == nil; files = files[1:] {
			switch p, lockErr := d.cache.tryLockPartial(files[0]); {
			case errors.Is(lockErr, errLocked):
				locked = append(locked, files[0])
			case lockErr != nil:
				err = diskError{lockErr}
			case p != nil: // p is nil if the file is already complete.
				partials = append(partials, p)
			}
		}
		if err == nil && len(partials) > 0 {
			err = d.fetchFiles(ctx, id, partials)
		} else if err == nil && len(locked) > 0 {
			err = waitForLockRetry(ctx)
		}
		for _, p := range partials {
			p.close()
		}
		if err != nil {
			return err
		}
		files = append(slices.Clip(files), locked...)
	}
	return nil
}

// fetchManifest downloads and verifies the manifest, and acquires a lease that reserves space for its files.
func (d *bundleDownload) fetchManifest(ctx context.Context, id topology.NodeID) error {
	var text []byte
	err := d.requestBundle(ctx, id, opGetManifest, nil, func(in *bufio.Reader) (err error) {
		// readManifestBytes returns ErrRejected if the stated length is too large. That is this peer's fault, so report it as a
		// mismatch, after which other peers are tried.
		if text, err = readManifestBytes(in); errors.Is(err, ErrRejected) || err == nil && hashBytes(text) != d.hash {
			return errHashMismatch
		}
		return err
	})
	if err != nil {
		return err
	}
	m, err := parseManifest(text)
	if err == nil {
		d.lease, err = d.acquireLease(ctx, d.cache, m, d.needsWorkingCopy)
	}
	if err != nil {
		// The manifest matches its hash, so no other peer would send a better one. Any diskError ends the download.
		return diskError{err}
	}
	return nil
}

// fetchFiles downloads the remainder of each partial file in one request. It records changed or corrupt files in
// d.badFiles.
func (d *bundleDownload) fetchFiles(ctx context.Context, id topology.NodeID, partials []*partialFile) error {
	var files []fileRequest
	for _, p := range partials {
		files = append(files, fileRequest{p.hash, p.size, p.received})
	}
	return d.requestBundle(ctx, id, opGetFiles, files, func(in *bufio.Reader) error {
		var bytes int64
		for i, p := range partials {
			status, err := in.ReadByte()
			if err == nil && status == statusOK {
				err = p.receive(in)
			}
			if status == statusChanged || errors.Is(err, errHashMismatch) {
				d.badFiles[id] = append(d.badFiles[id], files[i])
			} else if err != nil {
				return err
			} else if p.complete {
				bytes += p.size - files[i].From
			}
		}
		d.cfg.Log.Debug("shipped files received", "peer", id, "bundle", d.hash, "bytes", bytes)
		return nil
	})
}

// requestBundle makes a round trip that concerns the bundle.
func (d *bundleDownload) requestBundle(ctx context.Context, id topology.NodeID, op string, files []fileRequest, readResponse func(*bufio.Reader) error) error {
	return d.roundTrip(ctx, id, shipRequest{Op: op, Bundle: d.hash, Files: files}, readResponse)
}

// roundTrip sends one request to a peer on a new stream, and calls readResponse to consume the response.
func (s *Store) roundTrip(ctx context.Context, id topology.NodeID, req shipRequest, readResponse func(*bufio.Reader) error) error {
	conn, err := s.cfg.Open(ctx, id)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	c := timeoutConn{conn, ctx.Err} // fails I/O that stalls, or that follows cancellation
	text, _ := json.Marshal(req)    // encoding strings and numbers cannot fail
	if _, err := c.Write(text); err != nil {
		return err
	}
	return readResponse(bufio.NewReaderSize(c, streamBufferBytes))
}
