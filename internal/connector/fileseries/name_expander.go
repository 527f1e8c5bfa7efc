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
	"weir/internal/record/docbuffer"
)

const (
	// missingValueName replaces a field that is missing, null or empty. Query engines read it as NULL.
	missingValueName = "__HIVE_DEFAULT_PARTITION__"
	// maxSegmentBytes limits the text between two slashes. It is Kafka's limit for a topic name, and below the 255
	// bytes that file systems allow.
	maxSegmentBytes = 249
	// maxValueBytes limits the escaped form of one field value. If several values share a path segment, their limit is
	// lower, but at least minValueLimitBytes.
	maxValueBytes      = 128
	minValueLimitBytes = 32
	// A value that is too long is truncated, and ends with the first hashBytes bytes of its SHA-256 hash, in hex.
	hashBytes = 8
)

// An Alphabet determines which characters of a field value may appear unchanged in a name. Each byte of any other
// character is written as an escape character and two hex digits, as in %2F. The Alphabet is that escape character.
type Alphabet byte

const (
	PathAlphabet  Alphabet = '%' // for files and objects
	TopicAlphabet Alphabet = '_' // for Kafka topics
)

// isAlwaysAllowed reports whether every Alphabet allows a character.
func isAlwaysAllowed(r rune) bool {
	return 'a' <= r && r <= 'z' || '0' <= r && r <= '9' || 'A' <= r && r <= 'Z' || r == '-' || r == '_' || r == '.'
}

// allowedASCII returns a lookup table of the ASCII characters that the alphabet allows.
func (a Alphabet) allowedASCII() (allowed [256]bool) {
	for r := range rune(utf8.RuneSelf) {
		allowed[r] = a.allows(r)
	}
	return allowed
}

func (a Alphabet) appendEscaped(dst []byte, c byte) []byte {
	const hex = "0123456789ABCDEF"
	return append(dst, byte(a), hex[c>>4], hex[c&15])
}

// appendValue appends the escaped form of a non-empty field value. It handles short ASCII values itself, for speed, and
// leaves all others to Alphabet.appendValue.
func (n *NameExpander) appendValue(dst, value []byte) []byte {
	out, orOfBytes := dst, byte(0)
	for _, c := range value[:min(len(value), n.maxEscapedBytes+1)] {
		orOfBytes |= c
		if n.allowed[c] {
			out = append(out, c)
		} else {
			out = n.alphabet.appendEscaped(out, c)
		}
	}
	if orOfBytes >= utf8.RuneSelf || value[0] == '.' || len(out)-len(dst) > n.maxEscapedBytes {
		return n.alphabet.appendValue(dst, value, n.maxEscapedBytes)
	}
	return out
}

func (a Alphabet) allows(r rune) bool {
	if isAlwaysAllowed(r) {
		return true
	}
	return a == PathAlphabet && r != utf8.RuneError && unicode.IsPrint(r) && !strings.ContainsRune(`/\%="*:<>?|#[]{}`, r)
}

// appendValue appends the escaped form of a non-empty value. That form contains no slash and does not start with a dot.
// If it would exceed limit bytes, it is truncated and ends with a hash of the value.
func (a Alphabet) appendValue(dst, value []byte, limit int) []byte {
	start := len(dst)
	hashOffset := start // the last character boundary after which the hash still fits
	for i := 0; i < len(value); {
		r, size := utf8.DecodeRune(value[i:])
		allowed := a.allows(r) && (i > 0 || r != '.')
		for end := i + size; i < end; i++ {
			if allowed {
				dst = append(dst, value[i])
			} else {
				dst = a.appendEscaped(dst, value[i])
			}
		}
		if n := len(dst) - start; n > limit {
			sum := sha256.Sum256(value)
			return fmt.Appendf(dst[:hashOffset], "-%x", sum[:hashBytes])
		} else if n < limit-2*hashBytes {
			hashOffset = len(dst)
		}
	}
	return dst
}

// A NameExpander computes the name of the file, object or Kafka topic that a line goes to. It expands a template such as
// out/{json:app}/{date}.jsonl with the line's JSON fields and its time, and leaves other placeholders, such as {n},
// unchanged. Field values are escaped and limited in length, so no record can produce an unsafe name.
//
// A NameExpander is not safe for concurrent use.
type NameExpander struct {
	parts           []templatePart
	alphabet        Alphabet
	allowed         [256]bool       // alphabet.allowedASCII()
	timeField       *fieldpath.Path // the field that holds a line's time; nil means the wall clock
	readsJSON       bool            // lines must be JSON
	maxEscapedBytes int             // maximum bytes of an escaped value
	zone            Zone

	hourStart, hourEnd int64 // in Unix seconds: the hour for which the time placeholders in parts were last formatted
	nameBuf, valueBuf  []byte
}

// templatePart is a part of a template: literal text, a time placeholder, or a field placeholder.
type templatePart struct {
	text       string          // the literal text, or the formatted time
	timeLayout string          // set for a time placeholder; a layout for time.Format
	field      *fieldpath.Path // set for a field placeholder
}

// NewNameExpander returns a NameExpander for a template. timeField is the path of the field that holds a line's time.
// If it is "", the wall clock is used.
func NewNameExpander(template, timeField string, a Alphabet) *NameExpander {
	n := &NameExpander{alphabet: a, allowed: a.allowedASCII(), readsJSON: timeField != "" || HasField(template), maxEscapedBytes: maxValueBytes}
	if timeField != "" {
		n.timeField = new(fieldpath.Parse(timeField))
	}
	// Find out how much of each path segment remains for the field values. To that end, build a sample name in which a zero
	// byte stands in for each field, so that the fields of a segment can be counted.
	sampleName := ""
	for _, t := range tokenize(template) {
		p := templatePart{text: t, timeLayout: timeLayouts[t]}
		if isFieldPlaceholder(t) {
			p.field = new(fieldPathOf(t))
			t = "\x00"
		}
		sampleName += SampleName(t, time.Time{}) // SampleName fills in placeholders such as {date} with example text.
		n.parts = append(n.parts, p)
	}
	for segment := range strings.SplitSeq(sampleName, "/") {
		if fields := strings.Count(segment, "\x00"); fields > 0 {
			n.maxEscapedBytes = max(minValueLimitBytes, min(n.maxEscapedBytes, (maxSegmentBytes-len(segment))/fields))
		}
	}
	return n
}

// WithZone sets the time zone for names, and for input times that have no offset, and returns n. It must be called
// before Name.
func (n *NameExpander) WithZone(zone Zone) *NameExpander {
	n.zone = zone
	return n
}

// ReadsJSON reports whether names depend on the content of the line.
func (n *NameExpander) ReadsJSON() bool { return n.readsJSON }

// Name returns the name for a line. The result is valid until the next call. An error means that the line is to become
// a dead letter, and gives the reason.
func (n *NameExpander) Name(line []byte, now time.Time) ([]byte, error) {
	return n.NameWithBuffers(line, nil, now)
}

// NameWithBuffers is Name for a line that may refer to buffers. The name is the same as for their JSON.
func (n *NameExpander) NameWithBuffers(line []byte, buffers *docbuffer.Set, now time.Time) (_ []byte, err error) {
	if n.readsJSON && !looksLikeJSON(line) && !looksLikeJSON(jsonl.Trim(line)) {
		return nil, errors.New("it is not a JSON object, and the sink takes its name from a field: parse it first")
	}
	if n.timeField != nil {
		if now, err = n.timeOf(line, buffers); err != nil {
			return nil, err
		}
	}
	if second := now.Unix(); second < n.hourStart || second >= n.hourEnd {
		n.formatHourAndWarn(now)
	}
	name := n.nameBuf[:0]
	for i := range n.parts {
		p := &n.parts[i]
		if p.field == nil {
			name = append(name, p.text...)
			continue
		}
		found, err := findAsJSON(p.field, line, buffers)
		if err != nil {
			return nil, err
		}
		// The canonical form is the same for equal JSON values, such as 1 and 1.0, so they get the same name.
		n.valueBuf = fieldpath.AppendCanonicalKey(n.valueBuf[:0], found)
		if len(n.valueBuf) > 0 {
			name = n.appendValue(name, n.valueBuf)
			continue
		}
		// An empty string after "=" stays empty, as in app=.csv, except at the end of a directory's name: Spark reads nothing of
		// a lake that has a directory such as app=.
		endsDirectory := i+1 < len(n.parts) && strings.HasPrefix(n.parts[i+1].text, "/")
		if found == nil || endsDirectory || !bytes.HasSuffix(name, []byte("=")) {
			name = append(name, missingValueName...)
		}
	}
	n.nameBuf = name
	return name, nil
}

// findAsJSON returns the value of a field, with JSON in place of any buffers, or nil if the line lacks it.
func findAsJSON(field *fieldpath.Path, line []byte, buffers *docbuffer.Set) ([]byte, error) {
	switch found := field.Find(line); {
	case buffers == nil:
		return found, nil
	case found == nil && !field.IsPlainName(): // The path may lead into an array.
		spelled, err := docbuffer.AppendSpelledText(nil, line, buffers)
		return field.Find(spelled), err
	case buffers.UsedBy(found) == nil:
		return found, nil
	default:
		spelled, err := docbuffer.AppendText(nil, found, buffers)
		if err != nil {
			return nil, fmt.Errorf("its field %s is %.60s, which cannot be part of a name: convert it to a string", field,
				docbuffer.AppendSummary(nil, found, buffers))
		}
		return spelled, nil
	}
}

// looksLikeJSON reports whether a line starts and ends like a JSON object or array.
func looksLikeJSON(line []byte) bool {
	last := len(line) - 1
	return last > 0 && (line[0] == '{' && line[last] == '}' || line[0] == '[' && line[last] == ']')
}

// formatHourAndWarn formats the time placeholders for the hour that contains t. It also warns if a line is filed under a
// different date from the one written in it. That can happen if the user chose no zone, so that names use UTC, and the
// line's time has another UTC offset.
func (n *NameExpander) formatHourAndWarn(t time.Time) {
	n.hourStart, n.hourEnd = n.zone.hourBounds(t)
	for i := range n.parts {
		p := &n.parts[i]
		if p.timeLayout == "" {
			continue
		}
		p.text = t.In(n.zone.locationOrUTC()).Format(p.timeLayout)
		// zone.warning is set only if the user chose no zone. Compare the date in the name with that in the line's own offset.
		if n.zone.warning != nil && n.timeField != nil && p.timeLayout != timeLayouts["{hour}"] && p.text != t.Format(p.timeLayout) {
			n.zone.warning.logOnce(t)
		}
	}
}

func (n *NameExpander) timeOf(line []byte, buffers *docbuffer.Set) (time.Time, error) {
	found, err := findAsJSON(n.timeField, line, buffers)
	if err != nil {
		return time.Time{}, err
	}
	if found == nil {
		return time.Time{}, fmt.Errorf("it has no field %s, from which the sink takes its time", n.timeField)
	}
	n.valueBuf = fieldpath.AppendUnquoted(n.valueBuf[:0], found)
	t, ok := parseTime(string(n.valueBuf), n.zone.locationOrUTC())
	if !ok {
		return t, fmt.Errorf("its field %s is %.40q, which is not a time: write it as 2026-03-01T12:00:00Z, or in seconds since 1970", n.timeField, n.valueBuf)
	}
	return t, nil
}

// internetTimeLayouts are the time formats of access logs, mail and HTTP.
var internetTimeLayouts = []string{"02/Jan/2006:15:04:05 -0700", time.RFC1123Z, "Mon, 02 Jan 2006 15:04:05 GMT"}

// maxUnixSeconds distinguishes the units of a Unix time: a larger number must be in a finer unit. As seconds it is in
// the year 5138, and as milliseconds in 1973.
const maxUnixSeconds = 1e11

// parseTime parses a date, or a Unix time in seconds, milliseconds, microseconds or nanoseconds. zone applies to a date
// that has no UTC offset.
func parseTime(text string, zone *time.Location) (t time.Time, ok bool) {
	if strings.IndexByte(text, '-') == len("2026") { // a date that starts with a four-digit year
		t, err := timeparse.ParseInLocation(text, zone)
		return t, err == nil
	}
	if count, ok := parseFloor(text); ok {
		for count >= maxUnixSeconds {
			count /= 1000
		}
		return time.Unix(count, 0).UTC(), count > -maxUnixSeconds/10 // Reject times before about 1650.
	}
	for _, layout := range internetTimeLayouts {
		if t, err := time.Parse(layout, text); err == nil {
			return t, true
		}
	}
	return t, false
}

// parseFloor parses a number, and rounds it down to an integer.
func parseFloor(text string) (int64, bool) {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return n, true
	}
	f, err := strconv.ParseFloat(text, 64)
	return int64(math.Floor(f)), err == nil && math.Abs(f) < math.MaxInt64
}
