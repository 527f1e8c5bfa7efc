package processor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"weir/consensus"
	"weir/internal/base/jsonl"
	"weir/internal/urltemplate"
)

const (
	// askEvery is how often a processor is asked for its health, and askWait how long its answer may take.
	askEvery, askWait = 2 * time.Second, 2 * time.Second
	// missesMax is how many questions in a row a processor may leave without an answer. Then it is away.
	missesMax = 3
	// metaBytesMax is the longest answer to GET /meta, in bytes.
	metaBytesMax = 16 << 10
)

// meta is what a processor says of itself.
type meta struct {
	Name  string          `json:"name"`
	ID    string          `json:"id"`
	Usage json.RawMessage `json:"usage"` // of resources, in any form
}

// metaOf asks a processor who it is.
func (ps *Processors) metaOf(ctx context.Context, url string) (m meta, err error) {
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/meta", http.NoBody)
	if err != nil {
		return m, errURL
	}
	resp, err := ps.client.Do(req)
	if err != nil {
		return m, urltemplate.CollectSecrets(url).RedactError(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return m, errors.New(resp.Status)
	}
	b, err := io.ReadAll(io.LimitReader(resp.Body, metaBytesMax+1))
	switch {
	case err != nil:
		return m, err
	case len(b) > metaBytesMax:
		return m, fmt.Errorf("the answer has more than %d bytes", metaBytesMax)
	}
	if err := json.Unmarshal(b, &m); err != nil {
		return m, fmt.Errorf(`the answer is not {"name": …, "id": …}: %w`, err)
	}
	return m, nil
}

// mayAsk reports whether the last question is over.
func (ps *Processors) mayAsk(p consensus.Processor) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	f := ps.of(keyOf(p))
	free := !f.asks
	f.asks = true
	return free
}

// ask asks a processor for its health, and tells the log when it goes or comes back.
func (ps *Processors) ask(ctx context.Context, p consensus.Processor) {
	m, err := ps.metaOf(ctx, p.URL)
	if err == nil && (m.Name != p.Name || m.ID != p.ID) {
		err = fmt.Errorf("it is %s %s now", m.Name, m.ID)
	}
	ps.mu.Lock()
	f := ps.of(keyOf(p))
	f.misses++
	if err == nil {
		f.misses, f.usage = 0, jsonl.FixUnicode(m.Usage)
	}
	away := f.misses >= missesMax
	ps.mu.Unlock()
	if now := time.Now().UnixMilli(); ctx.Err() == nil && (away && p.AwayMS == 0 || err == nil && p.AwayMS > 0) {
		if p.AwayMS = now; !away {
			p.AwayMS, p.SinceMS = 0, now
		}
		ps.cfg.Slog.Info("processor has gone or is back", "processor", p.Name, "id", p.ID, "away", away, "err", err)
		if err := ps.cfg.Log.Propose(ctx, consensus.Register(p)); err != nil {
			ps.cfg.Slog.Info("the log does not know that yet", "processor", p.Name, "err", err) // the next question tells it again
		}
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	f.asks = false
}
