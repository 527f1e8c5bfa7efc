package fileseries

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/internal/base/timeparse"
)

const (
	// noValue stands for a field that is missing, null or empty. Query engines read it as NULL.
	noValue = "__HIVE_DEFAULT_PARTITION__"
	// partMax is the most bytes between two slashes: Kafka's limit for a topic, and below the 255 of file systems.
	partMax = 249
	// valueMax is the most bytes of a value. Values that share a part get fewer, down to valueMin.
	valueMax = 128
	valueMin = 32
	// hashBytes of a long value's hash replace its end, in hex.
	hashBytes = 8
)

// An Alphabet says which characters of a value stay as they are. Each byte of another one becomes the Alphabet and two hex digits.
type Alphabet byte

const (
	PathAlphabet  Alphabet = '%' // of files and objects
	TopicAlphabet Alphabet = '_' // of Kafka
)

// inAll reports whether each Alphabet has a character.
func inAll(r rune) bool {
	return 'a' <= r && r <= 'z' || '0' <= r && r <= '9' || 'A' <= r && r <= 'Z' || r == '-' || r == '_' || r == '.'
}

// keptASCII is has as a table, for the bytes that are characters by themselves.
func (a Alphabet) keptASCII() (kept [256]bool) {
	for r := range rune(utf8.RuneSelf) {
		kept[r] = a.has(r)
	}
	return kept
}

func (a Alphabet) appendEscaped(dst []byte, c byte) []byte {
	const hex = "0123456789ABCDEF"
	return append(dst, byte(a), hex[c>>4], hex[c&15])
}

// appendValue is that of the Alphabet, and faster for a short value in ASCII.
func (n *Namer) appendValue(dst, value []byte) []byte {
	out, all := dst, byte(0)
	for _, c := range value[:min(len(value), n.limit+1)] {
		all |= c
		if n.kept[c] {
			out = append(out, c)
		} else {
			out = n.alphabet.appendEscaped(out, c)
		}
	}
	if all >= utf8.RuneSelf || value[0] == '.' || len(out)-len(dst) > n.limit {
		return n.alphabet.appendValue(dst, value, n.limit)
	}
	return out
}

func (a Alphabet) has(r rune) bool {
	if inAll(r) {
		return true
	}
	return a == PathAlphabet && r != utf8.RuneError && unicode.IsPrint(r) && !strings.ContainsRune(`/\%="*:<>?|#[]{}`, r)
}

// appendValue appends at most limit bytes for a value that is not empty. They have no slash, and no leading dot.
func (a Alphabet) appendValue(dst, value []byte, limit int) []byte {
	start := len(dst)
	cut := start // The hash would fit after this.
	for i := 0; i < len(value); {
		r, size := utf8.DecodeRune(value[i:])
		kept := a.has(r) && (i > 0 || r != '.')
		for end := i + size; i < end; i++ {
			if kept {
				dst = append(dst, value[i])
			} else {
				dst = a.appendEscaped(dst, value[i])
			}
		}
		if n := len(dst) - start; n > limit {
			sum := sha256.Sum256(value)
			return fmt.Appendf(dst[:cut], "-%x", sum[:hashBytes])
		} else if n < limit-2*hashBytes {
			cut = len(dst)
		}
	}
	return dst
}

// A Namer fills in the fields and the time of a line. It leaves all other placeholders. One goroutine at a time uses it.
type Namer struct {
	pieces   []piece
	alphabet Alphabet
	kept     [256]bool       // of the alphabet
	time     *fieldpath.Path // nil: the clock's
	json     bool            // Lines must be JSON.
	limit    int             // bytes of a value
	zone     Zone

	from, until int64 // The texts of the pieces are those of this hour, in Unix time.
	name, value []byte
}

// piece is a text, a time or a field.
type piece struct {
	text   string
	layout string
	field  *fieldpath.Path
}

// NewNamer returns the Namer of a name. timeField is the path of a line's time; "": the clock counts.
func NewNamer(name, timeField string, a Alphabet) *Namer {
	n := &Namer{alphabet: a, kept: a.keptASCII(), json: timeField != "" || HasField(name), limit: valueMax}
	if timeField != "" {
		n.time = new(fieldpath.Parse(timeField))
	}
	shape := ""
	for _, t := range tokens(name) {
		p := piece{text: t, layout: layouts[t]}
		if isField(t) {
			p.field = new(pathOf(t))
			t = "\x00"
		}
		shape += SampleName(t, time.Time{})
		n.pieces = append(n.pieces, p)
	}
	for part := range strings.SplitSeq(shape, "/") {
		if fields := strings.Count(part, "\x00"); fields > 0 {
			n.limit = max(valueMin, min(n.limit, (partMax-len(part))/fields))
		}
	}
	return n
}

// WithZone sets the zone of the names, and of times that have no offset. It returns n, which must not have named a line yet.
func (n *Namer) WithZone(zone Zone) *Namer {
	n.zone = zone
	return n
}

// ReadsJSON reports whether a name depends on its line.
func (n *Namer) ReadsJSON() bool { return n.json }

// Name returns the name of a line, which is valid until the next call. An error is the reason for a dead letter.
func (n *Namer) Name(line []byte, now time.Time) (_ []byte, err error) {
	if n.json && !isDocument(line) && !isDocument(jsonl.Trim(line)) {
		return nil, errors.New("it is no JSON object, and the sink takes its name from a field: parse it first")
	}
	if n.time != nil {
		if now, err = n.timeOf(line); err != nil {
			return nil, err
		}
	}
	if second := now.Unix(); second < n.from || second >= n.until {
		n.setHour(now)
	}
	name := n.name[:0]
	for i := range n.pieces {
		p := &n.pieces[i]
		if p.field == nil {
			name = append(name, p.text...)
			continue
		}
		found := p.field.Find(line)
		n.value = fieldpath.AppendCanonicalKey(n.value[:0], found)
		if len(n.value) > 0 {
			name = n.appendValue(name, n.value)
		} else if found == nil || !bytes.HasSuffix(name, []byte("=")) { // Query engines read "app=" as an empty text.
			name = append(name, noValue...)
		}
	}
	n.name = name
	return name, nil
}

// isDocument reports whether a line has the ends of an object or an array.
func isDocument(line []byte) bool {
	last := len(line) - 1
	return last > 0 && (line[0] == '{' && line[last] == '}' || line[0] == '[' && line[last] == ']')
}

// setHour fills in the pieces for the hour of a time. The time of a line has the offset with which it was written.
func (n *Namer) setHour(t time.Time) {
	n.from, n.until = n.zone.hourOf(t)
	for i := range n.pieces {
		p := &n.pieces[i]
		if p.layout == "" {
			continue
		}
		p.text = t.In(n.zone.get()).Format(p.layout)
		if n.zone.warning != nil && n.time != nil && p.layout != layouts["{hour}"] && p.text != t.Format(p.layout) {
			n.zone.warning.give(t)
		}
	}
}

func (n *Namer) timeOf(line []byte) (time.Time, error) {
	found := n.time.Find(line)
	if found == nil {
		return time.Time{}, fmt.Errorf("it has no field %s, from which the sink takes its time", n.time)
	}
	n.value = fieldpath.AppendUnquoted(n.value[:0], found)
	t, ok := parseTime(string(n.value), n.zone.get())
	if !ok {
		return t, fmt.Errorf("its field %s is %.40q, which is no time: write it as 2026-03-01T12:00:00Z, or in seconds since 1970", n.time, n.value)
	}
	return t, nil
}

// webLayouts are the times of access logs, mail and HTTP.
var webLayouts = []string{"02/Jan/2006:15:04:05 -0700", time.RFC1123Z, "Mon, 02 Jan 2006 15:04:05 GMT"}

// secondsMax tells the units of Unix time apart. As seconds it is in the year 5138, and as milliseconds in 1973.
const secondsMax = 1e11

// parseTime reads a date, or Unix time in seconds, milliseconds, microseconds or nanoseconds. zone is that of a date without one.
func parseTime(text string, zone *time.Location) (t time.Time, ok bool) {
	if strings.IndexByte(text, '-') == len("2026") {
		t, err := timeparse.ParseInLocation(text, zone)
		return t, err == nil
	}
	if count, ok := parseCount(text); ok {
		for count >= secondsMax {
			count /= 1000
		}
		return time.Unix(count, 0).UTC(), count > -secondsMax/10
	}
	for _, layout := range webLayouts {
		if t, err := time.Parse(layout, text); err == nil {
			return t, true
		}
	}
	return t, false
}

// parseCount reads a number, and rounds it down.
func parseCount(text string) (int64, bool) {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return n, true
	}
	f, err := strconv.ParseFloat(text, 64)
	return int64(math.Floor(f)), err == nil && math.Abs(f) < math.MaxInt64
}
