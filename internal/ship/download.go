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
	"strings"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/topology"
)

const (
	// probesMax is how many peers are asked at once whether they have a bundle, so that a few dead ones delay nothing.
	probesMax = 16
	// repairsMax is how often damaged files of the cache are fetched again in one call.
	repairsMax = 2
	// sentenceBytesMax holds a refusal with a quoted name.
	sentenceBytesMax = 8 << 10
)

// download is one call of Fetch or Keep.
type download struct {
	*Store
	c      cache
	hash   string
	copied bool

	lease *lease                     // nil until the manifest is known
	bad   map[topology.NodeID][]want // what the sources of this round have sent wrong
	last  error                      // of a source
}

func (s *Store) download(ctx context.Context, hash string, copied bool) (*lease, error) {
	if !isHash(hash) {
		return nil, refuse("%.80q is not the hash of shipped files", hash)
	}
	c, err := s.cache(true)
	if err != nil {
		return nil, err
	}
	d := &download{Store: s, c: c, hash: hash, copied: copied}
	if m := c.manifest(hash); m != nil {
		if d.lease, err = s.admit(ctx, c, m, copied); err != nil {
			return nil, err
		}
	}
	for range 1 + repairsMax {
		if err = d.fill(ctx); err == nil && copied {
			err = d.lease.unpack(ctx)
		}
		if !errors.Is(err, errMismatch) {
			break
		}
	}
	if err != nil && d.lease != nil {
		d.lease.release()
	}
	return d.lease, c.explain(err)
}

// fill asks all sources in turn, round after round, until the cache has the bundle.
func (d *download) fill(ctx context.Context) error {
	backoff := wait.Backoff{Min: 20 * time.Millisecond, Max: time.Second}
	least, since := int64(math.MaxInt64), time.Now()
	for d.lacks() > 0 {
		if err := d.round(ctx); err != nil {
			return err
		}
		lacks := d.lacks()
		switch {
		case lacks == 0:
			continue
		case lacks < least:
			least, since = lacks, time.Now()
			backoff.Reset()
		case time.Since(since) >= d.cfg.Patience && d.last != nil:
			return fmt.Errorf("no node sends the shipped files %.12s: %v", d.hash, d.last)
		case time.Since(since) >= d.cfg.Patience:
			return fmt.Errorf("no node that is alive has the shipped files %.12s: start one that had them, or ship them again", d.hash)
		}
		if err := wait.Sleep(ctx, backoff.Next()); err != nil {
			return err
		}
	}
	return d.c.putManifest(ctx, d.lease.m, false)
}

// IsUnavailableMessage reports whether a text has the sentence of a node that could get the bundle from no other.
func (b *Bundle) IsUnavailableMessage(text string) bool {
	return strings.Contains(text, fmt.Sprintf("the shipped files %.12s: ", b.Hash))
}

func (d *download) lacks() int64 {
	if d.lease == nil {
		return math.MaxInt64
	}
	return d.c.lacks(d.lease.m.files)
}

// round returns only the errors that end the download. If no source had a sound file, those that sent a wrong one must hash it. So
// an edit fails an offer only when the file is needed from there.
func (d *download) round(ctx context.Context) error {
	d.bad = make(map[topology.NodeID][]want)
	for id := range d.sources(ctx) {
		err := d.from(ctx, id)
		if _, local := errors.AsType[diskError](err); local || errors.Is(err, ErrRejected) {
			return err
		}
		if err != nil && ctx.Err() == nil {
			d.last = fmt.Errorf("%s: %w", id, err)
			d.cfg.Log.Warn("shipped files did not arrive, other nodes are asked", "peer", id, "err", err)
		}
		if d.lacks() == 0 {
			return nil
		}
	}
	for id, wants := range d.bad {
		for batch := range slices.Chunk(wants, wantsMax) {
			if err := d.ask(ctx, id, opCheck, batch, readVerdict); errors.Is(err, ErrRejected) {
				return err
			}
		}
	}
	return context.Cause(ctx)
}

func readVerdict(in *bufio.Reader) error {
	text, err := io.ReadAll(io.LimitReader(in, sentenceBytesMax))
	if err == nil && len(text) > 1 && text[0] == changed {
		return refusal(text[1:])
	}
	return err
}

// sources yields the peers that have the bundle, as they answer. The order is random, which spreads the load.
func (d *download) sources(ctx context.Context) iter.Seq[topology.NodeID] {
	return func(yield func(topology.NodeID) bool) {
		peers := d.cfg.Peers()
		asked, found := make(chan topology.NodeID, len(peers)), make(chan topology.NodeID) // asked holds all peers
		for _, i := range rand.Perm(len(peers)) {
			asked <- peers[i]
		}
		close(asked)
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var group sync.WaitGroup
		for range min(probesMax, len(peers)) {
			group.Go(func() { // ended by the last peer, or by cancel
				for id := range asked {
					if ctx.Err() == nil && d.has(ctx, id) {
						found <- id // the loop below reads to the end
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

func (d *download) has(ctx context.Context, id topology.NodeID) bool {
	var status byte
	err := d.ask(ctx, id, opHas, nil, func(in *bufio.Reader) (err error) {
		status, err = in.ReadByte()
		return err
	})
	return err == nil && status == yes
}

// from gets from one source all that it has and the cache lacks. It waits for the files that another Store is getting.
func (d *download) from(ctx context.Context, id topology.NodeID) error {
	if d.lease == nil {
		if err := d.begin(ctx, id); err != nil {
			return err
		}
	}
	for files := d.lease.m.files; len(files) > 0; {
		var parts []*part
		var locked []entry
		var err error
		for ; len(files) > 0 && len(parts) < wantsMax && err == nil; files = files[1:] {
			switch p, failed := d.c.claim(files[0]); {
			case errors.Is(failed, errLocked):
				locked = append(locked, files[0])
			case failed != nil:
				err = diskError{failed}
			case p != nil:
				parts = append(parts, p)
			}
		}
		if err == nil && len(parts) > 0 {
			err = d.receive(ctx, id, parts)
		} else if err == nil && len(locked) > 0 {
			err = pause(ctx)
		}
		for _, p := range parts {
			p.close()
		}
		if err != nil {
			return err
		}
		files = append(slices.Clip(files), locked...)
	}
	return nil
}

// begin gets the manifest, and the room for its files.
func (d *download) begin(ctx context.Context, id topology.NodeID) error {
	var text []byte
	err := d.ask(ctx, id, opManifest, nil, func(in *bufio.Reader) (err error) {
		if text, err = readText(in); errors.Is(err, ErrRejected) || err == nil && hashOf(text) != d.hash {
			return errMismatch
		}
		return err
	})
	if err != nil {
		return err
	}
	m, err := parse(text)
	if err == nil {
		d.lease, err = d.admit(ctx, d.c, m, d.copied)
	}
	if err != nil {
		return diskError{err}
	}
	return nil
}

func (d *download) receive(ctx context.Context, id topology.NodeID, parts []*part) error {
	var wants []want
	for _, p := range parts {
		wants = append(wants, want{p.hash, p.size, p.have})
	}
	return d.ask(ctx, id, opFiles, wants, func(in *bufio.Reader) error {
		var bytes int64
		for i, p := range parts {
			status, err := in.ReadByte()
			if err == nil && status == yes {
				err = p.receive(in)
			}
			if status == changed || errors.Is(err, errMismatch) {
				d.bad[id] = append(d.bad[id], wants[i])
			} else if err != nil {
				return err
			} else if p.done {
				bytes += p.size - wants[i].From
			}
		}
		d.cfg.Log.Debug("shipped files received", "peer", id, "bundle", d.hash, "bytes", bytes)
		return nil
	})
}

// ask sends one request on a stream of its own, and lets read take the answer.
func (d *download) ask(ctx context.Context, id topology.NodeID, op string, wants []want, read func(*bufio.Reader) error) error {
	conn, err := d.cfg.Open(ctx, id)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	c := watched{conn, ctx.Err}
	text, _ := json.Marshal(request{op, d.hash, wants}) // strings and numbers cannot fail
	if _, err := c.Write(text); err != nil {
		return err
	}
	return read(bufio.NewReaderSize(c, bufferBytes))
}
