package benchmark

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
)

// The kinds of data that records are cut from.
const (
	DataRandom = "random"
	DataText   = "text"
)

const (
	// corpusBytesMin is many times the largest batch, so no record repeats within one.
	corpusBytesMin = 8 << 20
	// The text draws from so many words, hosts and users.
	words, hosts, users = 20_000, 40, 5_000
)

// corpus returns the bytes that records of a size are cut from. They are the same on each call.
func corpus(data string, size int) []byte {
	source, n := rand.NewChaCha8([32]byte{}), max(corpusBytesMin, 2*size)
	if data != DataText {
		b := make([]byte, n)
		_, _ = source.Read(b) // It never fails.
		return b
	}
	w := newWriter(rand.New(source))
	b := make([]byte, 0, n+4096)
	for len(b) < n {
		line := []func([]byte) []byte{w.access, w.access, w.access, w.event, w.event, w.event, w.prose, w.prose}[w.IntN(8)]
		for range 1 + w.IntN(40) { // A source writes several lines in a row.
			w.now = w.now.Add(time.Duration(w.ExpFloat64() * float64(5*time.Millisecond)))
			b = line(b)
		}
	}
	return b[:n]
}

// writer makes lines of text. Its words, hosts and users follow Zipf's law, its IDs are random, and its times rise.
type writer struct {
	*rand.Rand
	words                   []string
	word, host, user, often *rand.Zipf
	now                     time.Time
}

func newWriter(r *rand.Rand) *writer {
	w := &writer{
		Rand: r, now: time.Date(2026, 3, 1, 9, 0, 0, 0, time.UTC),
		word: rand.NewZipf(r, 1.2, 2, words-1), host: rand.NewZipf(r, 1.2, 2, hosts-1),
		user: rand.NewZipf(r, 1.3, 2, users-1), often: rand.NewZipf(r, 2, 1, 199),
	}
	syllables := strings.Fields("a an ar be ca co de di en er es for ge ha in ing is la le ly ma mo ne no on or pa pro qu re ri se st ta ter the ti to un ve wi")
	for rank := range words {
		word := ""
		for range 1 + min(rank/20, 1) + r.IntN(3) { // Frequent words are short.
			word += syllables[r.IntN(len(syllables))]
		}
		w.words = append(w.words, word)
	}
	return w
}

// of picks one of the choices, and mostly one of the first.
func (w *writer) of(choices ...string) string { return choices[int(w.often.Uint64())%len(choices)] }

func (w *writer) status() string { return w.of("200", "304", "404", "201", "302", "500", "403", "503") }

// access appends a line of a web server's log.
func (w *writer) access(b []byte) []byte {
	user := w.user.Uint64()
	agents := [...]string{
		"Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/%d.0.0.0 Safari/537.36",
		"Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/%d.0",
		"Mozilla/5.0 (iPhone; CPU iPhone OS 17_5 like Mac OS X) AppleWebKit/605.1.15 (KHTML, like Gecko) CriOS/%d.0 Mobile/15E148",
	}
	b = fmt.Appendf(b, `10.%d.%d.%d - - [%s] "%s /%s/%s/%d HTTP/1.1" %s %d "https://example.com/%s" "`,
		user*7%256, user*31%256, user*101%256, w.now.Format("02/Jan/2006:15:04:05 -0700"), w.of("GET", "POST", "PUT", "DELETE"),
		w.words[100+w.often.Uint64()], w.words[w.word.Uint64()], w.IntN(100_000), w.status(), int(w.ExpFloat64()*8000), w.words[100+w.often.Uint64()])
	return append(fmt.Appendf(b, agents[user%3], 120+user%11), "\"\n"...)
}

// event appends a line of a service's JSON log.
func (w *writer) event(b []byte) []byte {
	host := w.host.Uint64()
	b = fmt.Appendf(b, `{"time":%q,"level":%q,"service":%q,"host":"node-%d.example.com","trace_id":"%016x%016x","user_id":%d,"status":%s,"duration_ms":%.1f,"message":"`,
		w.now.Format("2006-01-02T15:04:05.000Z"), w.of("info", "debug", "warn", "error"), w.words[300+host%12], host,
		w.Uint64(), w.Uint64(), 100_000+w.user.Uint64()*37, w.status(), w.ExpFloat64()*40)
	template := 400 + 5*w.often.Uint64() // A message is a fixed phrase and a word that varies.
	return fmt.Appendf(b, "%s %s\"}\n", strings.Join(w.words[template:template+5], " "), w.words[w.word.Uint64()])
}

// prose appends a sentence.
func (w *writer) prose(b []byte) []byte {
	for range 5 + w.IntN(25) {
		b = append(append(b, w.words[w.word.Uint64()]...), ' ')
	}
	return append(b[:len(b)-1], ".\n"...)
}
