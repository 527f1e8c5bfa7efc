package spec

// Readers of the usual kinds of values. Pure.

// reader reads the value of a key of a mapping.
type reader = func(key, value yamlNode) error

// keys has the reader of each key that a mapping may have.
type keys map[string]reader

// into stores what read makes of the value.
func into[T any](to *T, read func(yamlNode) (T, error)) reader {
	return func(_, v yamlNode) (err error) { *to, err = read(v); return err }
}

// withKey is into for a function whose errors name the key.
func withKey[T any](to *T, read func(yamlNode, string) (T, error)) reader {
	return func(key, v yamlNode) (err error) { *to, err = read(v, key.Value); return err }
}

// upTo is withKey for a value with a limit.
func upTo[T any](to *T, read func(yamlNode, string, T) (T, error), high T) reader {
	return func(key, v yamlNode) (err error) { *to, err = read(v, key.Value, high); return err }
}

// count reads a whole number from 1 to high.
func (d *decoder) count(to *int, high int) reader {
	return func(key, v yamlNode) (err error) { *to, err = d.number(v, key.Value, 1, high); return err }
}

// flag reads a key whose only value is true.
func (d *decoder) flag(to *bool) reader {
	return func(key, v yamlNode) error { *to = true; return d.yes(v, key.Value) }
}

// oneOf reads one of the words.
func oneOf[T ~string](d *decoder, to *T, words ...string) reader {
	return func(key, v yamlNode) error {
		word, err := d.word(v, key.Value, words)
		*to = T(word)
		return err
	}
}

// either reads one of the words, and notes whether it is the word set.
func (d *decoder) either(to *bool, set string, words ...string) reader {
	return func(key, v yamlNode) error {
		word, err := d.word(v, key.Value, words)
		*to = word == set
		return err
	}
}

// address reads a URL of one of the schemes.
func (d *decoder) address(to *URL, schemes ...string) reader {
	return func(_, v yamlNode) (err error) { *to, err = d.url(v, schemes...); return err }
}
