package docmerge

import (
	"weir/internal/base/jsonl"
	"weir/internal/record/docbuffer"
	"weir/internal/worker/proc"
)

// documentTexts holds the documents of a record or of a group while they wait for their responses. It keeps only their text, which needs much
// less memory than an Object for each. A response that has only new fields is appended to that text, without parsing the
// document again. The zero value is empty.
type documentTexts struct {
	// KeepsResponseDigits is set if the program rounds no number, so that any difference is a change.
	KeepsResponseDigits bool
	// TypesToRestore has the buffers of the documents, if the program gets JSON for their typed values.
	TypesToRestore *docbuffer.Set

	texts     [][]byte // the documents as Encode returns them
	compacted []byte   // the memory of the texts from which AddMatched has removed spaces

	keys     map[string]struct{} // the keys of all documents
	lastKeys []string            // those of the last document, which the next one usually shares

	document, merged jsonObject // scratch space for AppendMerged
	encoded          []byte     // scratch space
}

// Add appends a document. source is the text from which it was parsed, or nil, and must not change until Reset.
func (b *documentTexts) Add(document *jsonObject, source []byte) {
	if len(source) != document.encodedSize() { // The source has white space, or a name twice.
		source = document.Encode()
	}
	b.texts = append(b.texts, jsonl.ToSingleLine(source))
	if b.keys == nil {
		b.keys = make(map[string]struct{})
	}
	for i := range document.members {
		if key := document.members[i].key; i >= len(b.lastKeys) || b.lastKeys[i] != key {
			b.keys[key] = struct{}{}
			b.lastKeys = append(b.lastKeys[:i], key)
		}
	}
}

// AddMatched appends a document that has just matched shape, which must be that of a document that Add has stored.
// text must not change until Reset.
func (b *documentTexts) AddMatched(shape *objectShape, text []byte) {
	if start := len(b.compacted); !shape.IsCompact() {
		b.compacted = shape.AppendCompact(b.compacted, text)
		text = b.compacted[start:]
	}
	b.texts = append(b.texts, text)
}

// Text returns document i.
func (b *documentTexts) Text(i int) []byte { return b.texts[i] }

// AppendMerged appends document i with the fields of response.
func (b *documentTexts) AppendMerged(dst []byte, i int, response *jsonObject) []byte {
	if b.CanAppend(i, response.members) {
		return b.AppendWithFields(dst, i, response)
	}
	b.document.Reset()
	b.document.AddMembers(b.Text(i))
	b.merged.CopyFrom(&b.document)
	for _, m := range response.members {
		b.merged.put(m)
	}
	b.merged.RestoreTypes(&b.document, b.TypesToRestore)
	if !b.KeepsResponseDigits {
		b.merged.RestoreNumbers(&b.document)
	}
	b.encoded = b.merged.AppendEncoded(b.encoded[:0])
	return append(dst, b.encoded...)
}

// CanAppend reports whether AppendWithFields gives the merged document. Both may be called concurrently.
func (b *documentTexts) CanAppend(i int, response []jsonMember) bool {
	return len(b.Text(i)) > len("{}") && len(response) > 0 && !b.mayOverwrite(response)
}

// AppendWithFields appends document i, followed by the fields of response.
func (b *documentTexts) AppendWithFields(dst []byte, i int, response *jsonObject) []byte {
	text := b.Text(i)
	dst = append(dst, text[:len(text)-1]...)
	start := len(dst)
	dst = append(dst, response.AppendEncoded(dst[start:])...)
	dst[start] = ',' // in place of the response's opening brace
	return dst
}

// AppendWithMatched is AppendWithFields for a response that has just matched shape.
func (b *documentTexts) AppendWithMatched(dst []byte, i int, shape *objectShape, response []byte) []byte {
	text := b.Text(i)
	merged := shape.AppendCompact(append(dst, text[:len(text)-1]...), response)
	merged[len(dst)+len(text)-1] = ',' // in place of the response's opening brace
	return merged
}

// mayOverwrite reports whether some document has a field of response.
func (b *documentTexts) mayOverwrite(response []jsonMember) bool {
	for i := range response {
		if _, found := b.keys[response[i].key]; found {
			return true
		}
	}
	return false
}

// Reset empties the block, and keeps its buffers.
func (b *documentTexts) Reset() {
	clear(b.keys)
	clear(b.texts)
	if cap(b.compacted) > proc.MaxRetainedBufferBytes {
		b.compacted = nil
	}
	b.texts, b.compacted, b.lastKeys = b.texts[:0], b.compacted[:0], b.lastKeys[:0]
}
