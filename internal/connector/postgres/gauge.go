package postgres

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"

	"weir/stream"
)

// countMax is the most rows that the server counts for the lag. Above it, its planner estimates them.
const countMax = 10_000

// gauge measures the lag of a table on a connection of its own, which it keeps while a reader is open.
type gauge struct {
	mu   sync.Mutex // is held while the server is asked, for as long as the caller's deadline allows
	view *view
	keep bool
}

// reading says whether a reader is open.
func (g *gauge) reading(open bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.keep = open
	g.view.close()
}

func (g *gauge) measure(ctx context.Context, m mark) (stream.Lag, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	v, lag := g.view, stream.Lag{Unit: stream.LagRows}
	if !g.keep {
		defer v.close()
	}
	err := v.transact(ctx, func(ctx context.Context) (err error) {
		if _, err = v.look(ctx, &m); err == nil {
			lag.Behind, err = v.behind(ctx, m)
		}
		return err
	})
	if err != nil {
		return lag, v.named(v.judge(err))
	}
	return lag, nil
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
