package coltype

// This file gives columns to the typed values of package docbuffer, and converts them. It does no I/O.
//
// Inference observes the JSON of a typed value as it would any other, and its type beside that. A field gets that type only if all
// its values have it. A field of dates and words thus becomes text, as it would without types.

import (
	"bytes"
	"encoding/binary"
	"math/big"
	"regexp"
	"strconv"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/base/rawjson"
	"weir/internal/record/docbuffer"
)

// typedValues is what inference has seen of the typed values of a field.
type typedValues struct {
	common  *Field // nil if there were none
	isMixed bool   // they have no common type
	// hasPlainValue is set for any other value but null.
	hasPlainValue bool
}

// TypeOfValue returns the column that holds a typed value exactly, without the digits of a decimal. It returns nil if there is none.
func TypeOfValue(v docbuffer.Value) *Field {
	var t Field
	switch v.Type {
	case docbuffer.Float:
		return &Field{Kind: KindDouble}
	case docbuffer.Decimal:
		return &Field{Kind: KindDecimal}
	case docbuffer.Timestamp:
		t = typeOfTime(v, KindTimestamp, KindTimestampTZ)
	case docbuffer.Time:
		t = typeOfTime(v, KindTime, KindTimeTZ)
	case docbuffer.Date:
		t.Kind = KindDate
	case docbuffer.UUID:
		t.Kind = KindUUID
	case docbuffer.SpelledBytes:
		t.Kind = KindBlob
	case docbuffer.Duration:
		t.Kind, t.Arrow.DurationTick = KindBigint, time.Microsecond
		if _, fits := t.AppendTyped(nil, v, false); !fits {
			t.Arrow.DurationTick = time.Nanosecond
		}
	default:
		return nil
	}
	if _, fits := t.AppendTyped(nil, v, false); !fits {
		return nil
	}
	return &t
}

// clockEnd matches the fraction and the offset of a time, or of a timestamp.
var clockEnd = regexp.MustCompile(`\d\d:\d\d:\d\d(?:\.(\d+))?(Z|[+-][\d:]+)?`)

func typeOfTime(v docbuffer.Value, localKind, utcKind Kind) (t Field) {
	t.Kind = localKind
	m := clockEnd.FindSubmatch(v.Text)
	if m == nil {
		return t
	}
	if len(m[1]) > 6 {
		t.SecondDigits = 9
	}
	if offset := m[2]; len(offset) > 0 {
		zone, _, _ := bytes.Cut(v.Detail, []byte(","))
		if isArrowOffset := len(offset) == len("+01:00") && string(offset) != "+00:00"; len(zone) == 0 && isArrowOffset {
			zone = offset
		}
		if t.Kind = utcKind; utcKind == KindTimestampTZ && string(zone) != "UTC" {
			t.Arrow.TimeZone = string(zone)
		}
	}
	return t
}

// observeTyped is observe for a typed value, or for the name of a member that is one.
func (s *Field) observeTyped(v docbuffer.Value, depth int) {
	json, t := v.AppendJSON(nil), TypeOfValue(v)
	switch isNumber := len(v.Text) > 0 && rawjson.NumberLength(v.Text) == len(v.Text); {
	case !jsonl.Valid(json): // The row will be rejected.
		return
	case v.Type == docbuffer.Literal && (isNumber || string(v.Text) == "true" || string(v.Text) == "false"):
		json = v.Text
	case t == nil || json[0] == 'n':
	case v.Type == docbuffer.Duration: // A Parquet tap spells it as a number, and any other source as a string.
		json = []byte(`"a duration"`)
	case t.isNumber() && isNumber:
		json = v.Text
	}
	hasPlainValue := s.observed.typed.hasPlainValue
	if s.observe(json, nil, depth); t == nil || json[0] == 'n' {
		return
	}
	typed := &s.observed.typed
	if typed.hasPlainValue = hasPlainValue; v.Type == docbuffer.Decimal {
		scale, _ := strconv.ParseUint(string(v.Detail), 10, 16) // Without a detail, the text has all digits.
		s.observed.numbers.include(numberStats{fractionDigits: int(scale)})
	}
	switch common := typed.common; {
	case v.Type == docbuffer.Timestamp && infinitySign(v.Text) != 0: // Infinity does not tell whether its column has a zone.
	case common == nil:
		typed.common = t
	case common.Kind != t.Kind:
		typed.isMixed = true
	default:
		common.SecondDigits, common.Arrow.DurationTick = max(common.SecondDigits, t.SecondDigits), min(common.Arrow.DurationTick, t.Arrow.DurationTick)
		if common.Arrow.TimeZone != t.Arrow.TimeZone {
			common.Arrow.TimeZone = ""
		}
	}
}

// adoptTypeOfValues gives s the type of its typed values, if that also holds the others.
func (s *Field) adoptTypeOfValues() {
	seen := &s.observed
	t := seen.typed.common
	if t == nil || seen.typed.isMixed {
		return
	}
	hasOnlyNumbers := s.Kind == "" || s.Kind == KindBigint || s.Kind == KindDouble
	switch decimal := seen.numbers.decimalType(int128Precision); {
	case t.Kind == KindDouble && hasOnlyNumbers:
		s.Kind = KindDouble
	case t.Kind == KindDecimal && hasOnlyNumbers && seen.nonFinite == nil && decimal != nil:
		s.Kind, s.Precision, s.Scale = KindDecimal, decimal.Precision, decimal.Scale
	case t.Kind != KindDouble && t.Kind != KindDecimal && s.Kind == KindText && !seen.typed.hasPlainValue:
		s.Kind, s.SecondDigits, s.Arrow = t.Kind, t.SecondDigits, t.Arrow
		seen.nonFinite = nil
	default:
		return
	}
	seen.isTyped = true
}

// spareScale is the least scale of an inferred decimal that cannot widen. Spark gives it to any decimal of Python.
const spareScale = 18

// AddSpareScale lets the decimals within s that were inferred from typed values take more digits after the point.
func (s *Field) AddSpareScale() {
	if s.Kind == KindDecimal && s.observed.isTyped && s.observed.numbers.integerDigits <= s.Precision-spareScale {
		s.Scale = max(s.Scale, spareScale)
	}
	for _, f := range s.Fields {
		f.AddSpareScale()
	}
}

// AppendTyped is AppendConverted for a typed value. A column of another type takes it if it takes its JSON.
func (s *Field) AppendTyped(dst []byte, v docbuffer.Value, typeDeclared bool) (_ []byte, fits bool) {
	var storage [64]byte
	json, text := v.AppendJSON(storage[:0]), v.Text
	if bytes.IndexByte(text, '\\') >= 0 {
		text = rawjson.AppendUnescaped(nil, text)
	}
	isLiteral := v.Type == docbuffer.Decimal || v.Type == docbuffer.Float || v.Type == docbuffer.Literal
	switch {
	case len(text) == 0 && v.Type != docbuffer.SpelledBytes:
	case v.Type == docbuffer.Duration && s.Arrow.DurationTick != 0:
		ticks, ok := ticksOfDuration(isoFormOf(v), s.Arrow.DurationTick)
		return binary.LittleEndian.AppendUint64(dst, uint64(ticks)), ok
	case v.Type == docbuffer.Duration && s.Kind == KindText:
		return AppendLengthPrefixed(dst, text), true
	case v.Type == docbuffer.SpelledBytes && (s.Kind == KindBlob || s.Kind == KindBytea):
		column := Field{Kind: KindBlob, Width: s.Width}
		if v.Spelling == docbuffer.AsPostgres && s.Width == 0 {
			column.Kind = KindBytea
		}
		return column.AppendConverted(dst, json, text, typeDeclared)
	case isLiteral && (s.isNumber() || s.Kind == KindBoolean) && !isNonFinite(json):
		json = text
	}
	return s.AppendConverted(dst, json, text, typeDeclared)
}

// isoFormOf returns a typed duration in the notation of ISO 8601, which is its detail if a tap has spelled it otherwise.
func isoFormOf(v docbuffer.Value) []byte {
	if iso, _, _ := bytes.Cut(v.Detail, []byte(",")); bytes.HasPrefix(bytes.TrimPrefix(iso, []byte("-")), []byte("P")) {
		return iso
	}
	return v.Text
}

// isoDuration matches a duration whose years have 365 days, as pydantic writes them.
var isoDuration = regexp.MustCompile(`^(-?)P(?:(\d{1,9})Y)?(?:(\d{1,12})D)?(?:T(?:(\d{1,9})H)?(?:(\d{1,9})M)?(?:(\d{1,18})(?:\.(\d{1,9}))?S)?)?$`)

// ticksOfDuration reports false unless a duration of ISO 8601 is a whole number of ticks that an int64 holds.
func ticksOfDuration(iso []byte, tick time.Duration) (_ int64, ok bool) {
	m := isoDuration.FindSubmatch(iso)
	if m == nil {
		return 0, false
	}
	var seconds int64
	for i, unit := range [...]int64{365 * secondsPerDay, secondsPerDay, 3600, 60, 1} {
		count, _ := strconv.ParseInt(string(m[2+i]), 10, 64) // A missing part is 0.
		seconds += count * unit
	}
	nanos, _ := new(big.Int).SetString(string(m[1])+strconv.FormatInt(seconds, 10)+(string(m[7]) + "000000000")[:9], 10)
	ticks, rest := nanos.QuoRem(nanos, big.NewInt(int64(tick)), new(big.Int))
	return ticks.Int64(), ticks.IsInt64() && rest.Sign() == 0
}

// Microseconds returns the length of a typed duration, and reports whether that is exact.
func Microseconds(v docbuffer.Value) (_ int64, ok bool) {
	return ticksOfDuration(isoFormOf(v), time.Microsecond)
}
