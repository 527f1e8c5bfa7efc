package benchmark

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
)

// Kinds of data that the benchmark's records can contain.
const (
	DataRandom = "random"
	DataText   = "text"
)

const (
	// minCorpusBytes is many times the size of the largest batch of records that a link compresses together, so that no
	// record repeats within a batch. Repeats would inflate the compression ratio.
	minCorpusBytes = 8 << 20
	// The generated text has this many distinct words, hosts and users.
	wordCount, hostCount, userCount = 20_000, 40, 5_000
)

// generateCorpus returns the data from which `weir bench` slices the bodies of its records: either incompressible
// random bytes, or text that compresses like real logs. The result is the same on every call.
func generateCorpus(dataKind string, recordBytes int) []byte {
	source, n := rand.NewChaCha8([32]byte{}), max(minCorpusBytes, 2*recordBytes)
	if dataKind != DataText {
		b := make([]byte, n)
		_, _ = source.Read(b) // ChaCha8.Read never fails.
		return b
	}
	g := newTextGenerator(rand.New(source))
	b := make([]byte, 0, n+4096)
	for len(b) < n {
		// Choose the kind of the next few lines: an access log or a JSON log with a probability of 3/8 each, or else prose.
		appendLine := []func([]byte) []byte{g.appendAccessLogLine, g.appendAccessLogLine, g.appendAccessLogLine,
			g.appendJSONLogLine, g.appendJSONLogLine, g.appendJSONLogLine, g.appendSentence, g.appendSentence}[g.IntN(8)]
		for range 1 + g.IntN(40) { // A real log source writes several lines in a row.
			g.now = g.now.Add(time.Duration(g.ExpFloat64() * float64(5*time.Millisecond)))
			b = appendLine(b)
		}
	}
	return b[:n]
}

// textGenerator generates log lines and prose. Its words, hosts and users follow Zipf's law, its IDs are random, and
// its timestamps increase.
type textGenerator struct {
	*rand.Rand
	words []string
	// wordDist, hostDist and userDist yield the number of a word, a host and a user. skewedDist serves all other choices. It
	// yields 0 to 199, and mostly 0 or 1.
	wordDist, hostDist, userDist, skewedDist *rand.Zipf
	now                                      time.Time
}

func newTextGenerator(r *rand.Rand) *textGenerator {
	g := &textGenerator{
		Rand: r, now: time.Date(2026, 3, 1, 9, 0, 0, 0, time.UTC),
		wordDist: rand.NewZipf(r, 1.2, 2, wordCount-1), hostDist: rand.NewZipf(r, 1.2, 2, hostCount-1),
		userDist: rand.NewZipf(r, 1.3, 2, userCount-1), skewedDist: rand.NewZipf(r, 2, 1, 199),
	}
	syllables := strings.Fields(
		"a an ar be ca co de di en er es for ge ha in ing is la le ly ma mo ne no on or pa pro qu re ri se st ta ter the ti to un ve wi")
	for rank := range wordCount {
		word := ""
		for range 1 + min(rank/20, 1) + r.IntN(3) { // Frequent words are short.
			word += syllables[r.IntN(len(syllables))]
		}
		g.words = append(g.words, word)
	}
	return g
}

// pickSkewed returns one of the choices at random, with a strong preference for the first ones.
func (g *textGenerator) pickSkewed(choices ...string) string {
	return choices[int(g.skewedDist.Uint64())%len(choices)]
}

func (g *textGenerator) randomStatus() string {
	return g.pickSkewed("200", "304", "404", "201", "302", "500", "403", "503")
}

// appendAccessLogLine appends a line of a web server's access log.
func (g *textGenerator) appendAccessLogLine(b []byte) []byte {
	user := g.userDist.Uint64()
	agents := [...]string{
		"Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/%d.0.0.0 Safari/537.36",
		"Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/%d.0",
		"Mozilla/5.0 (iPhone; CPU iPhone OS 17_5 like Mac OS X) AppleWebKit/605.1.15 (KHTML, like Gecko) CriOS/%d.0 Mobile/15E148",
	}
	// The user's number determines the IP address and the browser. The first element of the path and the referrer come from a
	// small vocabulary, g.words[100:300].
	b = fmt.Appendf(b, `10.%d.%d.%d - - [%s] "%s /%s/%s/%d HTTP/1.1" %s %d "https://example.com/%s" "`,
		user*7%256, user*31%256, user*101%256, g.now.Format("02/Jan/2006:15:04:05 -0700"), g.pickSkewed("GET", "POST", "PUT", "DELETE"),
		g.words[100+g.skewedDist.Uint64()], g.words[g.wordDist.Uint64()], g.IntN(100_000),
		g.randomStatus(), int(g.ExpFloat64()*8000), g.words[100+g.skewedDist.Uint64()])
	return append(fmt.Appendf(b, agents[user%3], 120+user%11), "\"\n"...)
}

// appendJSONLogLine appends a line of a service's structured log.
func (g *textGenerator) appendJSONLogLine(b []byte) []byte {
	host := g.hostDist.Uint64()
	b = fmt.Appendf(b, `{"time":%q,"level":%q,"service":%q,"host":"node-%d.example.com","trace_id":"%016x%016x","user_id":%d,"status":%s,"duration_ms":%.1f,"message":"`,
		g.now.Format("2006-01-02T15:04:05.000Z"), g.pickSkewed("info", "debug", "warn", "error"), g.words[300+host%12], host,
		g.Uint64(), g.Uint64(), 100_000+g.userDist.Uint64()*37, g.randomStatus(), g.ExpFloat64()*40)
	phraseStart := 400 + 5*g.skewedDist.Uint64() // A message is a fixed phrase followed by a word that varies.
	return fmt.Appendf(b, "%s %s\"}\n", strings.Join(g.words[phraseStart:phraseStart+5], " "), g.words[g.wordDist.Uint64()])
}

// appendSentence appends a line of random words.
func (g *textGenerator) appendSentence(b []byte) []byte {
	for range 5 + g.IntN(25) {
		b = append(append(b, g.words[g.wordDist.Uint64()]...), ' ')
	}
	return append(b[:len(b)-1], ".\n"...)
}
