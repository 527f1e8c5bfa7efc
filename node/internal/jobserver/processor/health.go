package processor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"weir/consensus/state"
	"weir/internal/base/jsonl"
	"weir/internal/expr/urltemplate"
)

// This file checks the health of processors. A processor is an external HTTP service that has registered itself with
// the cluster in order to execute jobs.
const (
	// healthCheckInterval is how often a processor is checked. healthCheckTimeout bounds each check.
	healthCheckInterval, healthCheckTimeout = 2 * time.Second, 2 * time.Second
	// maxMissedChecks is the number of consecutive failed checks after which a processor is marked as unreachable.
	maxMissedChecks = 3
	// maxMetaBytes is the maximum size of a response to GET /meta.
	maxMetaBytes = 16 << 10
)

// metaResponse is a processor's description of itself, which it returns for GET /meta.
type metaResponse struct {
	Name  string          `json:"name"`
	ID    string          `json:"id"`
	Usage json.RawMessage `json:"usage"` // resource usage, in any format
}

// fetchMeta requests GET /meta from the processor at url.
func (ps *Processors) fetchMeta(ctx context.Context, url string) (m metaResponse, err error) {
	ctx, cancel := context.WithTimeout(ctx, healthCheckTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/meta", http.NoBody)
	if err != nil {
		return m, errInvalidURL
	}
	resp, err := ps.client.Do(req)
	if err != nil {
		return m, urltemplate.CollectSecrets(url).RedactError(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return m, errors.New(resp.Status)
	}
	b, err := io.ReadAll(io.LimitReader(resp.Body, maxMetaBytes+1))
	switch {
	case err != nil:
		return m, err
	case len(b) > maxMetaBytes:
		return m, fmt.Errorf("the response has more than %d bytes", maxMetaBytes)
	}
	if err := json.Unmarshal(b, &m); err != nil {
		return m, fmt.Errorf(`the response is not {"name": …, "id": …}: %w`, err)
	}
	return m, nil
}

// tryStartHealthCheck marks a health check of p as in progress. It returns false if the previous one is still running.
func (ps *Processors) tryStartHealthCheck(p state.Processor) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	stats := ps.statsLocked(keyOf(p))
	started := !stats.checking
	stats.checking = true
	return started
}

// checkHealth runs one health check of p. The check passes if GET /meta returns the registered name and ID. Each
// processor is checked by only one node. The caller must have called tryStartHealthCheck.
//
// A processor becomes unreachable after maxMissedChecks failures, and reachable after one success. Only these
// transitions are committed to the Raft log, from which all nodes learn to stop or resume calling the processor.
func (ps *Processors) checkHealth(ctx context.Context, p state.Processor) {
	m, err := ps.fetchMeta(ctx, p.URL)
	if err == nil && (m.Name != p.Name || m.ID != p.ID) {
		err = fmt.Errorf("it is %s %s now", m.Name, m.ID)
	}
	ps.mu.Lock()
	stats := ps.statsLocked(keyOf(p))
	stats.missedChecks++
	if err == nil {
		stats.missedChecks, stats.usage = 0, jsonl.FixUnicode(m.Usage) // FixUnicode replaces invalid UTF-8, which some JSON parsers reject.
	}
	down := stats.missedChecks >= maxMissedChecks
	ps.mu.Unlock()
	// Detect a transition. p.AwayMS is the Unix time in milliseconds at which the processor became unreachable, and is 0
	// while it is reachable. p.SinceMS is the time at which it last became reachable.
	if now := time.Now().UnixMilli(); ctx.Err() == nil && (down && p.AwayMS == 0 || err == nil && p.AwayMS > 0) {
		if p.AwayMS = now; !down {
			p.AwayMS, p.SinceMS = 0, now
		}
		ps.cfg.Slog.Info("processor availability changed", "processor", p.Name, "id", p.ID, "away", down, "err", err)
		// Store the new times by registering p again. cfg.Log is the Raft log, not a logger.
		if err := ps.cfg.Log.Propose(ctx, state.Register(p)); err != nil {
			ps.cfg.Slog.Info("cannot record the processor's availability yet", "processor", p.Name, "err", err) // the next check proposes it again
		}
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	stats.checking = false
}
