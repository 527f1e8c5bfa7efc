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

// These parameters follow the defaults of the Nexmark benchmark.
const (
	eventsPerRound   = 50 // a round is one new person, then the new auctions, and then bids
	auctionsPerRound = 3
	openAuctions     = 100  // bids go to this many of the newest auctions
	activePeople     = 1000 // sellers and bidders are among this many of the newest people
	// A large share of events refers to one hot, that is, very popular, auction or person. The hot ID advances by
	// hotIDStride whenever that many new IDs have been generated.
	hotIDStride   = 100
	idLookahead   = 10 // an event may refer to an ID up to this far beyond the newest one
	firstID       = 1000
	channelCount  = 10_000 // distinct sites or apps through which bids arrive
	sideInputRows = 10_000 // rows of side.csv, a static table that one query joins with the bids
	// maxEventDelay is the most by which a timestamp is moved back, as one in ten is. The benchmark's pipelines accept events
	// that are up to 4 s late, so they drop none.
	maxEventDelay = 3 * time.Second
)

const (
	// eventTimeSpan is the event time that the events cover, regardless of their number. A million events then have
	// Nexmark's rate, and a small test run still fills many windows.
	eventTimeSpan = 100 * time.Second
	timeLayout    = "2006-01-02T15:04:05.000Z"
)

// firstEventAt is just before midnight, so that the queries that group by day see two days.
var firstEventAt = time.Date(2026, 3, 1, 23, 59, 15, 0, time.UTC)

// eventGenerator produces the input of the Nexmark benchmark: the people, auctions and bids of an auction site, as JSON
// lines. Its seed is fixed, so the events are the same in every run.
type eventGenerator struct {
	random                    *rand.Rand
	eventInterval             time.Duration // event time between two events
	urls                      []string      // indexed by channel
	peopleCount, auctionCount int           // generated so far
}

func newEventGenerator(events int) *eventGenerator {
	g := &eventGenerator{random: rand.New(rand.NewPCG(1, 2)), eventInterval: eventTimeSpan / time.Duration(events)}
	for i := range channelCount {
		url := fmt.Sprintf("https://shop.example.com/%s/%s/%s/item.htm?query=1", g.randomWord(3, 5), g.randomWord(3, 5), g.randomWord(3, 5))
		if i%10 != 0 {
			url += fmt.Sprint("&channel_id=", g.random.Int32())
		}
		g.urls = append(g.urls, url)
	}
	return g
}

// generateInputs writes events.jsonl and side.csv to dir.
func generateInputs(dir string, events int) error {
	side := []byte("key,value\n")
	for i := range sideInputRows {
		side = fmt.Appendf(side, "%d,v%d\n", i, i)
	}
	f, err := os.Create(filepath.Join(dir, "events.jsonl"))
	if err != nil {
		return err
	}
	w := bufio.NewWriter(f)
	g := newEventGenerator(events)
	for i := range events {
		eventTime := firstEventAt.Add(time.Duration(i) * g.eventInterval)
		if g.random.IntN(10) == 0 {
			eventTime = eventTime.Add(-time.Duration(g.random.Int64N(int64(maxEventDelay))))
		}
		switch indexInRound := i % eventsPerRound; {
		case indexInRound == 0:
			g.writePerson(w, eventTime)
		case indexInRound <= auctionsPerRound:
			g.writeAuction(w, eventTime)
		default:
			g.writeBid(w, eventTime)
		}
	}
	return errors.Join(w.Flush(), f.Sync(), f.Close(), os.WriteFile(filepath.Join(dir, "side.csv"), side, 0o644))
}

// writeWindowClosingEvents writes the last events for runs with unbounded input, a followed file or a Kafka topic. They
// lie so far in the future that they advance the watermark past all earlier windows. Their own windows stay open, so they
// add no output rows. Each kind of event is repeated consecutively, once per Kafka partition, so that every partition
// gets one.
func writeWindowClosingEvents(w io.Writer) {
	g := newEventGenerator(1)
	for _, event := range []func(io.Writer, time.Time){g.writePerson, g.writeAuction, g.writeBid} {
		for range kafkaPartitions {
			event(w, firstEventAt.Add(eventTimeSpan+time.Hour))
		}
	}
}

func (g *eventGenerator) writePerson(w io.Writer, eventTime time.Time) {
	fmt.Fprintf(w, `{"type":"person","id":%d,"name":"%s %s","email":"%s@example.com","card":"%016d","city":"%s","state":"%s"`,
		firstID+g.peopleCount, g.randomWord(3, 7), g.randomWord(4, 9), g.randomWord(3, 7), g.random.Int64N(1e16), g.randomWord(4, 12),
		[]string{"AZ", "CA", "ID", "OR", "WA", "WY"}[g.random.IntN(6)])
	g.finishEvent(w, eventTime, 130)
	g.peopleCount++
}

func (g *eventGenerator) writeAuction(w io.Writer, eventTime time.Time) {
	// The mean duration is the time in which openAuctions further auctions are created, after which this one gets no bids.
	duration := time.Duration(g.random.Int64N(int64(2 * g.eventInterval * openAuctions * eventsPerRound / auctionsPerRound)))
	initial := g.randomPrice()
	fmt.Fprintf(w, `{"type":"auction","id":%d,"item":"%s","description":"%s","initial":%d,"reserve":%d,"expires":"%s","seller":%d,"category":%d`,
		firstID+g.auctionCount, g.randomWord(3, 20), g.randomWord(3, 100), initial, initial+g.randomPrice(), eventTime.Add(duration).Format(timeLayout),
		g.pickID(g.peopleCount, activePeople, 0.75), 10+g.random.IntN(5))
	g.finishEvent(w, eventTime, 390)
	g.auctionCount++
}

func (g *eventGenerator) writeBid(w io.Writer, eventTime time.Time) {
	channel := g.random.IntN(channelCount)
	name := fmt.Sprint("channel-", channel)
	if hot := []string{"Apple", "Google", "Facebook", "Baidu"}; g.random.IntN(2) == 0 {
		channel %= len(hot)
		name = hot[channel]
	}
	fmt.Fprintf(w, `{"type":"bid","auction":%d,"bidder":%d,"price":%d,"channel":"%s","url":"%s"`,
		g.pickID(g.auctionCount, openAuctions, 0.5), g.pickID(g.peopleCount, activePeople, 0.75), g.randomPrice(), name, g.urls[channel])
	g.finishEvent(w, eventTime, 68)
}

// finishEvent ends an event's JSON object with its timestamp and roughly paddingBytes of filler.
func (g *eventGenerator) finishEvent(w io.Writer, eventTime time.Time, paddingBytes int) {
	fmt.Fprintf(w, `,"time":"%s","extra":"%s"}`+"\n", eventTime.Format(timeLayout), g.randomWord(paddingBytes*4/5, paddingBytes*6/5))
}

// pickID chooses one of the count IDs generated so far. With probability hotProbability it returns the current hot ID,
// and otherwise a random one of the latest recentCount.
func (g *eventGenerator) pickID(count, recentCount int, hotProbability float64) int {
	if g.random.Float64() < hotProbability {
		return firstID + (count-1)/hotIDStride*hotIDStride
	}
	recentCount = min(recentCount, count)
	return firstID + count - recentCount + g.random.IntN(recentCount+idLookahead)
}

// randomPrice returns a price in cents, log-uniformly distributed between one dollar and a million dollars.
func (g *eventGenerator) randomPrice() int { return int(math.Pow(10, 2+6*g.random.Float64())) }

func (g *eventGenerator) randomWord(minLen, maxLen int) []byte {
	word := make([]byte, minLen+g.random.IntN(maxLen-minLen+1))
	for i := range word {
		word[i] = 'a' + byte(g.random.IntN(26))
	}
	return word
}
