package postgres

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"weir/stream"
)

const (
	// countMax is the most rows that the server counts for the lag. Above it, its planner estimates them.
	countMax = 10_000
	// gaugeShare keeps the measuring to a 20th of the time, since a count without an index reads the whole table.
	gaugeShare = 20
)

// gauge measures the lag of a table while a reader is open, on a connection of its own.
type gauge struct {
	mu    sync.Mutex // is held while the server is asked, for as long as the caller's deadline allows
	view  *view      // nil: no reader is open
	start mark       // of that reader
	last  stream.Lag
	err   error
	until time.Time // last and err are the answer until then
}

func (g *gauge) open(src *source, start mark) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.view, g.start, g.until = newView(src), start, time.Time{}
}

func (g *gauge) close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.view != nil {
		g.view.close()
		g.view = nil
	}
}

func (g *gauge) measure(ctx context.Context, acked stream.Position) (stream.Lag, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	v, m := g.view, g.start
	if v == nil {
		return stream.Lag{}, errors.New("the table is not being read")
	}
	if time.Now().Before(g.until) {
		return g.last, g.err
	}
	if len(acked) > 0 {
		m = parseMark(acked)
	}
	g.last = stream.Lag{Unit: stream.LagRows}
	g.err = v.transact(ctx, func(ctx context.Context) (err error) {
		if _, err := v.look(ctx, &m); err != nil {
			return err
		}
		began := time.Now()
		g.last.Behind, err = v.behind(ctx, m)
		g.until = time.Now().Add(gaugeShare * time.Since(began))
		return err
	})
	if g.err != nil {
		g.err = v.named(v.judge(g.err))
	}
	return g.last, g.err
}

// behind returns how many rows come after a mark.
func (v *view) behind(ctx context.Context, m mark) (int64, error) {
	if m.to.key == "" {
		return v.count(ctx, v.statement().beyond(m.from, ""))
	}
	inRound, err := v.count(ctx, v.statement().rest(m))
	if err != nil {
		return 0, err
	}
	later, err := v.count(ctx, v.statement().beyond(m.to, ""))
	return inRound + later, err
}

func (v *view) count(ctx context.Context, s *statement) (int64, error) {
	order := ""
	if v.l.indexed > 0 { // it makes the server use the index
		order = " ORDER BY " + names(v.l.key[:1], qualified)
	}
	row, err := v.row(ctx, fmt.Sprintf("SELECT count(*) FROM (SELECT%s%s LIMIT %d) c", s.from(), order, countMax), s.args...)
	if err != nil {
		return 0, err
	}
	if n := number(row[0]); n < countMax {
		return n, nil
	}
	if row, err = v.row(ctx, "EXPLAIN (FORMAT JSON) SELECT"+s.from(), s.args...); err != nil {
		return 0, err
	}
	var plans [1]struct {
		Plan struct {
			Rows float64 `json:"Plan Rows"`
		}
	}
	err = json.Unmarshal([]byte(row[0]), &plans)
	return max(countMax, int64(plans[0].Plan.Rows)), err
}
