package docbuffer

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"math"
	"strings"
	"testing"

	"weir/internal/tier"
)

func array(dtype DType, values any, shape ...int) Buffer {
	data, _ := binary.Append(nil, binary.LittleEndian, values)
	return New(1, Descriptor{Kind: Array, DType: dtype, Shape: shape}, data)
}

// document returns the text of template with the references of the buffers in place of its question marks.
func document(template string, buffers ...Buffer) ([]byte, *Set) {
	for i := range buffers {
		template = strings.Replace(template, "?", string(buffers[i].AppendReference(nil)), 1)
	}
	return []byte(template), NewSet(buffers...)
}

func TestTextOfArrays(t *testing.T) {
	floats := []float64{0, math.Copysign(0, -1), 3, 1e-4, 1.5e-5, 1e-6, 1e-7, 1e16, 1e21, math.NaN(), math.Inf(-1)}
	with := func(notation Notation, isSpelled bool) Buffer {
		b := array("float64", floats, len(floats))
		b.Notation, b.Spelled = notation, isSpelled
		return b
	}
	for want, b := range map[string]Buffer{
		"[[1,2,3],[4,5,255]]":           array("uint8", []uint8{1, 2, 3, 4, 5, 255}, 2, 3),
		"[-128,127]":                    array("int8", []int8{-128, 127}, 2),
		"[-2147483648]":                 array("int32", []int32{math.MinInt32}, 1),
		"[18446744073709551615]":        array("uint64", []uint64{math.MaxUint64}, 1),
		"[true,false]":                  array("bool", []bool{true, false}, 2),
		"[[],[]]":                       array("int16", []int16{}, 2, 0),
		"[]":                            array("int16", []int16{}, 0, 2),
		"0.10000000149011612":           array("float32", []float32{0.1}),
		`[1.0,-2.0,65504.0,"Infinity"]`: array("float16", []uint16{0x3c00, 0xc000, 0x7bff, 0x7c00}, 4),
		"[1.0,-3.0]":                    array("bfloat16", []uint16{0x3f80, 0xc040}, 2),
		`["2026-01-02"]`:                New(1, Descriptor{Kind: Array, Numpy: "<M8[D]", Shape: []int{1}, JSON: `["2026-01-02"]`}, make([]byte, 8)),
		`"a\\x22\\xFF"`:                 New(1, Descriptor{Kind: Bytes, Spelled: true}, []byte("a\"\xff")),
		`[0.0,-0.0,3.0,0.0001,1.5e-05,1e-06,1e-07,1e+16,1e+21,null,"-Infinity"]`:         with(Python, false),
		`[0.0,-0.0,3.0,0.0001,0.000015,1e-6,1e-7,1e+16,1e+21,"NaN","-Infinity"]`:         with(Orjson, true),
		`[0,0,3,0.0001,0.000015,0.000001,1e-7,10000000000000000,1e+21,null,"-Infinity"]`: with(JavaScript, false),
	} {
		text, s := document("?", b)
		if got, err := AppendText(nil, text, s); string(got) != want || err != nil {
			t.Errorf("got %s and error %v, want %s", got, err, want)
		}
	}
}

func TestValueWithoutTextNamesItsField(t *testing.T) {
	tier.Slow(t)
	raw := New(1, Descriptor{Kind: Bytes}, []byte("x"))
	for _, c := range []struct {
		template string
		value    Buffer
		want     string
	}{
		{"{\"a\":1}\n" + `{"id":1,"pages":[{"scan":?}]}`, raw, `the field "pages.0.scan" has bytes`},
		{"?", raw, "the document has bytes"},
		{`{"z":?}`, array("complex64", []complex64{1}, 1), `the field "z" has an array of complex64`},
		{`{"z":?}`, array("uint8", []uint8{}, 1<<40, 0), `the field "z" has an array whose JSON exceeds`},
	} {
		text, s := document(c.template, c.value)
		if _, err := AppendText(nil, text, s); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got error %v, want %q", c.template, err, c.want)
		}
	}
}

func TestOnlySelectedFieldsBecomeText(t *testing.T) {
	raw, numbers := New(1, Descriptor{Kind: Bytes}, []byte("x")), array("uint8", []uint8{7}, 1)
	text, s := document(` { "raw" : ?, "\u0076" : {"w":?} }`, raw, numbers)
	want, _ := document(` { "raw" : ?, "\u0076" : {"w":[7]} }`, raw)
	if got, err := AppendTextOfFields(nil, text, s, func(name string) bool { return name == "v" }); !bytes.Equal(got, want) || err != nil {
		t.Errorf("got %s and error %v, want %s", got, err, want)
	}
}

func TestPackKeepsOnlyTheBuffersInUse(t *testing.T) {
	var all []Buffer
	for i := range 2 * maxLinearSearch {
		all = append(all, array("int32", []int32{int32(i)}, 1))
	}
	text, _ := document(`[?,?,?]`, all[11], all[2], all[11])
	body, header := Pack(text, map[string]string{"path": "p"}, NewSet(all...))
	gotText, gotHeader, s := Unpack(body, header)
	got, _ := AppendText(nil, gotText, s)
	if string(got) != "[[11],[2],[11]]" || s.Bytes() != 8 || len(gotHeader) != 1 || !bytes.Equal(TextOf(body, header), text) {
		t.Errorf("got %s with %d bytes of buffers and the headers %v, want [[11],[2],[11]], 8 and only the path", got, s.Bytes(), gotHeader)
	}
}

func TestTextFromOutsideIsNoBuffer(t *testing.T) {
	own := array("uint8", []uint8{7}, 1)
	guessed := New(2, own.Descriptor, own.Data) // The same value, without knowledge of the seed.
	text, _ := document(`[?,?]`, own, guessed)
	want, _ := document(`[[7],?]`, guessed)
	if got, _ := AppendText(nil, text, NewSet(own)); !bytes.Equal(got, want) {
		t.Errorf("got %s, want %s", got, want)
	}
	body, _ := Pack(text, nil, NewSet(own))
	if _, _, s := Unpack(body, map[string]string{"path": "p"}); s != nil {
		t.Error("a body without the mark was unpacked")
	}
}

// Journals and dead letters store records, and the response cache stores keys.
func TestStoredFormsNeverChange(t *testing.T) {
	text, s := document(`{"v":?}`, array("uint16", []uint16{1, 2}, 1, 2))
	body, _ := Pack(text, nil, s)
	const (
		wantBody = "\xffwb\x01" + "\x34" + `{"v":"weir-buffer:9505b5dc90f9012f6178c840c56029a0"}` +
			"\x95\x05\xb5\xdc\x90\xf9\x01\x2f\x61\x78\xc8\x40\xc5\x60\x29\xa0" + "\x05array\x06uint16\x00\x00\x00" + "\x00" + "\x02\x01\x02" + "\x04\x01\x00\x02\x00"
		wantKey = "{\"v\":\xff\xb5Ǎ*\x17}\x13`\xdc[E+\x92\xe6\x93w\x15\x0em\xd3t՞\xa4Kg\xe6*6m1\xff}"
	)
	if string(body) != wantBody {
		t.Errorf("got the body %q, want %q", body, wantBody)
	}
	if key := s.WithDigests(text); string(key) != wantKey {
		t.Errorf("got the key %q, want %q", key, wantKey)
	}
}

func FuzzUnpack(f *testing.F) {
	text, s := document(`{"a":?,"b":[?]}`, array("float32", []float32{1, 2}, 2, 1), New(1, Descriptor{Kind: Bytes, Spelled: true}, []byte("x")))
	f.Add(AppendBody(nil, text, s))
	f.Add([]byte(magic + "\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"))
	f.Fuzz(func(t *testing.T, body []byte) {
		text, _, s := Unpack(body, onlyMark)
		if s == nil {
			return
		}
		packed, header := Pack(text, nil, s)
		if again, _, used := Unpack(packed, header); !bytes.Equal(used.WithDigests(again), s.WithDigests(text)) {
			t.Errorf("got %q after packing again, want %q", again, text)
		}
		if summary := AppendSummary(nil, text, s); json.Valid(text) && !bytes.Contains(text, []byte(`\"`)) && !json.Valid(summary) {
			t.Errorf("got the summary %q for %q", summary, text)
		}
		for b := range s.All() {
			if len(b.Data) == 0 { // The shape of an empty array may stand for any amount of text.
				return
			}
		}
		_, _ = AppendTextOfFields(nil, text, s, func(string) bool { return true })
	})
}
