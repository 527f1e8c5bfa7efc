package field

import "iter"

// Children yields the members of a valid object, or the elements of a valid array, which have no names.
func Children(value []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(name, value []byte) bool) {
		for m := membersOf(value); m.next(); {
			if !yield(m.name, m.value) {
				return
			}
		}
	}
}

// First returns the value with which a text begins. It may be empty, or no valid JSON.
func First(text []byte) []byte { return text[:max(0, valueEnd(text, 0))] }
