package aggregate

import (
	"bytes"
	"context"
)

// pileBytesMax is the size at which a pile is spilled, in bytes. A small pile is sorted within the processor's cache, and leaves little
// to do when the input ends.
const pileBytesMax = 6 << 20

// pile has heads as they came, neither hashed nor parsed. Where few keys repeat, that costs much less than a table.
type pile struct {
	texts []byte
	heads []piledHead
}

// piledHead says where a sort key and its states are in texts.
type piledHead struct{ key, states, end uint32 }

// piledHeadBytes is a piledHead with its two entries in a sorter.
const piledHeadBytes = 12 + 2*16

func (p *pile) bytes() int { return len(p.texts) + len(p.heads)*piledHeadBytes }

func (p *pile) key(i int) []byte { return p.texts[p.heads[i].key:p.heads[i].states] }

func (p *pile) states(i int) []byte { return p.texts[p.heads[i].states:p.heads[i].end] }

func (p *pile) add(key, states []byte) {
	start := len(p.texts)
	p.texts = append(withRoom(p.texts, len(key)+len(states)), key...)
	p.texts = append(p.texts, states...)
	p.heads = append(withRoom(p.heads, 1), piledHead{uint32(start), uint32(start + len(key)), uint32(len(p.texts))})
}

// drain yields the groups of the pile in order, and empties it. It returns their number.
func (p *pile) drain(ctx context.Context, s *sorter, m *Merger, yield yield) (groups int, err error) {
	for order := s.sort(len(p.heads), p.key); len(order) > 0; groups++ {
		if groups%stepsPerCheck == 0 && ctx.Err() != nil {
			return 0, context.Cause(ctx)
		}
		key, states := p.key(order[0].index), p.states(order[0].index)
		n := 1
		for n < len(order) && order[n].word == order[0].word && bytes.Equal(p.key(order[n].index), key) {
			n++
		}
		if n > 1 {
			m.reset()
			for _, e := range order[:n] {
				if err := m.add(p.states(e.index)); err != nil {
					return 0, err
				}
			}
			states = m.sum()
		}
		if err := yield(key, states); err != nil {
			return 0, err
		}
		order = order[n:]
	}
	p.texts, p.heads = p.texts[:0], p.heads[:0]
	return groups, nil
}
