package docmerge

import "slices"

// A Block holds the documents of one record while they wait for their responses. It keeps only their text, which needs much
// less memory than an Object for each. A response that has only new fields is appended to that text, without parsing the
// document again. The zero value is empty.
type Block struct {
	text []byte // the documents as AppendEncoded writes them, one after the other
	ends []int  // the offset in text after each

	keys     map[string]struct{} // the keys of all documents
	lastKeys []string            // those of the last document, which the next one usually shares

	document, merged Object // scratch space for AppendMerged
	encoded          []byte // scratch space
}

// Len returns the number of documents.
func (b *Block) Len() int { return len(b.ends) }

// Grow makes capacity for documents of the given total size.
func (b *Block) Grow(bytes int) { b.text = slices.Grow(b.text, bytes) }

// Add appends a copy of a document.
func (b *Block) Add(document *Object) {
	b.text = append(b.text, document.AppendEncoded(b.text[len(b.text):])...)
	b.ends = append(b.ends, len(b.text))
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

// Text returns document i.
func (b *Block) Text(i int) []byte {
	if i == 0 {
		return b.text[:b.ends[0]]
	}
	return b.text[b.ends[i-1]:b.ends[i]]
}

// AppendMerged appends document i with the fields of response.
func (b *Block) AppendMerged(dst []byte, i int, response *Object) []byte {
	text := b.Text(i)
	if len(text) > len("{}") && len(response.members) > 0 && !b.mayOverwrite(response) {
		b.encoded = response.AppendEncoded(b.encoded[:0])
		return append(append(append(dst, text[:len(text)-1]...), ','), b.encoded[1:]...)
	}
	b.document.Reset()
	b.document.AddMembers(text)
	b.merged.CopyFrom(&b.document)
	for _, m := range response.members {
		b.merged.put(m)
	}
	b.merged.RestoreNumbers(&b.document)
	b.encoded = b.merged.AppendEncoded(b.encoded[:0])
	return append(dst, b.encoded...)
}

// mayOverwrite reports whether some document has a field of response.
func (b *Block) mayOverwrite(response *Object) bool {
	for i := range response.members {
		if _, found := b.keys[response.members[i].key]; found {
			return true
		}
	}
	return false
}

// Reset empties the block, and keeps its buffers.
func (b *Block) Reset() {
	clear(b.keys)
	b.text, b.ends, b.lastKeys = b.text[:0], b.ends[:0], b.lastKeys[:0]
}
