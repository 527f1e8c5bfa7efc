package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"
)

// These follow the defaults of Nexmark.
const (
	round            = 50   // events: one person, then the auctions, and then bids
	auctionsPerRound = 3    // of these
	openAuctions     = 100  // the newest, which get the bids
	activePeople     = 1000 // the newest, who sell and bid
	hotEvery         = 100  // IDs from one hot auction, seller or bidder to the next
	lead             = 10   // IDs that are used before they exist
	firstID          = 1000
	channels         = 10_000
	sideRows         = 10_000
	delayMax         = 3 * time.Second // of every tenth event; the pipelines allow for 4s
)

const (
	// span is the time that the events cover, however many they are. A million then have Nexmark's rate, and a few still fill many windows.
	span       = 100 * time.Second
	timeLayout = "2006-01-02T15:04:05.000Z"
)

// opening is just before midnight, so that the reports have two days.
var opening = time.Date(2026, 3, 1, 23, 59, 15, 0, time.UTC)

// market makes the events of an auction site, the same in every run.
type market struct {
	random           *rand.Rand
	interval         time.Duration // between two events
	urls             []string      // by channel
	people, auctions int           // so far
}

func newMarket(events int) *market {
	m := &market{random: rand.New(rand.NewPCG(1, 2)), interval: span / time.Duration(events)}
	for i := range channels {
		url := fmt.Sprintf("https://shop.example.com/%s/%s/%s/item.htm?query=1", m.word(3, 5), m.word(3, 5), m.word(3, 5))
		if i%10 != 0 {
			url += fmt.Sprint("&channel_id=", m.random.Int32())
		}
		m.urls = append(m.urls, url)
	}
	return m
}

// generate writes events.jsonl and side.csv.
func generate(dir string, events int) error {
	side := []byte("key,value\n")
	for i := range sideRows {
		side = fmt.Appendf(side, "%d,v%d\n", i, i)
	}
	f, err := os.Create(filepath.Join(dir, "events.jsonl"))
	if err != nil {
		return err
	}
	w := bufio.NewWriter(f)
	m := newMarket(events)
	for i := range events {
		at := opening.Add(time.Duration(i) * m.interval)
		if m.random.IntN(10) == 0 {
			at = at.Add(-time.Duration(m.random.Int64N(int64(delayMax))))
		}
		switch place := i % round; {
		case place == 0:
			m.person(w, at)
		case place <= auctionsPerRound:
			m.auction(w, at)
		default:
			m.bid(w, at)
		}
	}
	return errors.Join(w.Flush(), f.Sync(), f.Close(), os.WriteFile(filepath.Join(dir, "side.csv"), side, 0o644))
}

// closing writes events that close all windows of the others. Their own windows stay open, so they add no row. Each comes once for
// each partition, in a row.
func closing(w io.Writer) {
	m := newMarket(1)
	for _, event := range []func(io.Writer, time.Time){m.person, m.auction, m.bid} {
		for range partitions {
			event(w, opening.Add(span+time.Hour))
		}
	}
}

func (m *market) person(w io.Writer, at time.Time) {
	fmt.Fprintf(w, `{"type":"person","id":%d,"name":"%s %s","email":"%s@example.com","card":"%016d","city":"%s","state":"%s"`,
		firstID+m.people, m.word(3, 7), m.word(4, 9), m.word(3, 7), m.random.Int64N(1e16), m.word(4, 12),
		[]string{"AZ", "CA", "ID", "OR", "WA", "WY"}[m.random.IntN(6)])
	m.finish(w, at, 130)
	m.people++
}

func (m *market) auction(w io.Writer, at time.Time) {
	// On average an auction lasts until it is no longer among the newest.
	length := time.Duration(m.random.Int64N(int64(2 * m.interval * openAuctions * round / auctionsPerRound)))
	initial := m.price()
	fmt.Fprintf(w, `{"type":"auction","id":%d,"item":"%s","description":"%s","initial":%d,"reserve":%d,"expires":"%s","seller":%d,"category":%d`,
		firstID+m.auctions, m.word(3, 20), m.word(3, 100), initial, initial+m.price(), at.Add(length).Format(timeLayout),
		m.pick(m.people, activePeople, 0.75), 10+m.random.IntN(5))
	m.finish(w, at, 390)
	m.auctions++
}

func (m *market) bid(w io.Writer, at time.Time) {
	channel := m.random.IntN(channels)
	name := fmt.Sprint("channel-", channel)
	if hot := []string{"Apple", "Google", "Facebook", "Baidu"}; m.random.IntN(2) == 0 {
		channel %= len(hot)
		name = hot[channel]
	}
	fmt.Fprintf(w, `{"type":"bid","auction":%d,"bidder":%d,"price":%d,"channel":"%s","url":"%s"`,
		m.pick(m.auctions, openAuctions, 0.5), m.pick(m.people, activePeople, 0.75), m.price(), name, m.urls[channel])
	m.finish(w, at, 68)
}

// finish ends an event with its time, and about so many bytes of padding.
func (m *market) finish(w io.Writer, at time.Time, padding int) {
	fmt.Fprintf(w, `,"time":"%s","extra":"%s"}`+"\n", at.Format(timeLayout), m.word(padding*4/5, padding*6/5))
}

// pick returns the hot one of count IDs with the probability hot, and otherwise one of the newest.
func (m *market) pick(count, newest int, hot float64) int {
	if m.random.Float64() < hot {
		return firstID + (count-1)/hotEvery*hotEvery
	}
	newest = min(newest, count)
	return firstID + count - newest + m.random.IntN(newest+lead)
}

// price is in cents, from a dollar to a million, with each magnitude equally likely.
func (m *market) price() int { return int(math.Pow(10, 2+6*m.random.Float64())) }

func (m *market) word(shortest, longest int) []byte {
	letters := make([]byte, shortest+m.random.IntN(longest-shortest+1))
	for i := range letters {
		letters[i] = 'a' + byte(m.random.IntN(26))
	}
	return letters
}
