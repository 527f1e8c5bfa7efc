package parquet

// This file adds the typed values of a line to their columns.

import (
	"bytes"

	"weir/internal/connector/parquet/coltype"
	"weir/internal/record/docbuffer"
)

// addTyped appends v, for which reference stands, as the value of field s.
func (b *rowBuffer) addTyped(s *outputField, v docbuffer.Value, reference []byte, rep uint8) error {
	switch isScalar := v.IsString || len(v.Text) > 0 && !bytes.ContainsAny(v.Text[:1], "n[{"); {
	case !isScalar: // such as the tuple of an enum's member
		return b.parseOther(s, v.AppendJSON(nil), b.buffers, rep)
	case v.Type == docbuffer.Float && string(v.Text) == "NaN" && s.Kind != coltype.KindText && s.Kind != coltype.KindJSON:
		nan := docbuffer.NewNumber(coltype.QuietNaN)
		nan.Spelled = true
		return b.addBuffer(s, &nan, rep)
	case b.mayChange(s) && losesType(v, s):
		return b.typeMismatchError(s, reference)
	}
	data, fits := s.AppendTyped(b.columns[s.firstColumn].data, v, s.isDeclared)
	if !fits {
		return b.typeMismatchError(s, reference)
	}
	b.endValue(s, data, rep)
	return nil
}

// mayChange reports whether a value may still decide the type of s, even if it fits the present one.
func (b *rowBuffer) mayChange(s *outputField) bool {
	return b.mayWiden && !s.isDeclared && !b.readsParquet
}

// losesType reports whether s would turn v into something else: a fraction into an integer, or an instant into a local time.
func losesType(v docbuffer.Value, s *outputField) bool {
	switch v.Type {
	case docbuffer.Float, docbuffer.Decimal:
		return s.IsInteger()
	case docbuffer.Date:
		return s.Kind == coltype.KindTimestamp || s.Kind == coltype.KindTimestampTZ
	case docbuffer.Timestamp:
		_, clock, _ := bytes.Cut(v.Text, []byte(":"))
		return s.Kind == coltype.KindTimestamp && bytes.ContainsAny(clock, "+-Z")
	}
	return false
}

// parseOther appends some JSON that is not in the line as the value of field s.
func (b *rowBuffer) parseOther(s *outputField, json []byte, buffers *docbuffer.Set, rep uint8) error {
	rest, own := b.unparsed, b.buffers
	defer func() { b.unparsed, b.buffers = rest, own }()
	b.unparsed, b.buffers = json, buffers
	return b.parseValue(s, rep)
}
