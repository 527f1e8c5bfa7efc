package dedupe

import (
	"bytes"
)

const (
	// minFilterWords and maxFilterWords bound the size of a filter, in 64-bit words, to between 32 KiB and 16 MiB. With
	// 20 million keys, the largest filter has a false positive rate of about 6%.
	minFilterWords = 1 << 12
	maxFilterWords = 1 << 21
	// filterGrowthFactor is the ratio between successive filter sizes.
	filterGrowthFactor = 8
	// maxKeysPerWord is the load at which a filter is replaced.
	maxKeysPerWord = 6
	// keysPerBuildCall is how many stored keys one call of continueBuild scans, which takes a few milliseconds. The call
	// scans more in proportion to the keys added meanwhile, so that the build outpaces the input.
	keysPerBuildCall = 1 << 15
)

// bloomFilter is a blocked Bloom filter. All bits of a key are in one word, so a key costs a single cache miss.
type bloomFilter struct {
	words    []uint64 // the length is a power of two
	keyCount int64    // the number of added keys that set at least one new bit
}

// locate returns the word for a hash, and a mask of the up to five bits that the hash sets in it.
func (f *bloomFilter) locate(hash uint64) (word *uint64, bits uint64) {
	for shift := 0; shift < 30; shift += 6 {
		bits |= 1 << (hash >> shift & 63)
	}
	return &f.words[hash>>32&uint64(len(f.words)-1)], bits
}

func (f *bloomFilter) add(hash uint64) {
	if word, bits := f.locate(hash); *word&bits != bits {
		*word |= bits
		f.keyCount++
	}
}

func (f *bloomFilter) capacity() int64 { return maxKeysPerWord * int64(len(f.words)) }

// keyPrefilter lets the dedupe step recognize most new keys without reading the store. The step computes a key from
// each line, and stores the keys that it has seen. keyPrefilter is a Bloom filter over all of them.
//
// The filter is not persisted. It is built by scanning the store a little at a time between transactions, so that a node
// that takes over the role can start working immediately. A full filter is rebuilt the same way, which also drops
// expired keys from it.
//
// The store has Bloom filters too. With only those, a resumed run over 600,000 new keys takes 1.7 times the CPU time.
type keyPrefilter struct {
	keysExpire bool // keys may be deleted from the store

	active               *bloomFilter // contains all keys; nil until the first build completes
	keyCountAtActivation int64        // active.keyCount when that filter was completed
	building             *bloomFilter // contains the keys before resumeKey and those added during the build; nil if no build is running
	resumeKey            []byte       // the store key at which the scan continues
	keysAddedSinceScan   int          // keys added since the last call of continueBuild
}

func (p *keyPrefilter) mayContain(hash uint64) bool {
	if p.active == nil {
		return true
	}
	word, bits := p.active.locate(hash)
	return *word&bits == bits
}

func (p *keyPrefilter) add(hash uint64) {
	p.keysAddedSinceScan++
	if p.active != nil {
		p.active.add(hash)
	}
	if p.building != nil {
		p.building.add(hash)
	}
}

// continueBuild continues the current build, or starts a new one if that is due. All added keys must have been committed.
func (p *keyPrefilter) continueBuild(tx Tx) error {
	keysLeft := keysPerBuildCall + 4*p.keysAddedSinceScan
	p.keysAddedSinceScan = 0
	if p.building == nil {
		words := p.nextFilterWords()
		if words == 0 {
			return nil
		}
		p.startBuild(words)
	}
	// Each key that the step has seen is stored behind a prefix of bucketPrefixBytes: the byte prefixSeen, and the number
	// of a time interval that is used for expiry. The prefix is not hashed. The filter uses the high half of the 128-bit
	// hash.
	err := tx.Scan(p.resumeKey, []byte{prefixSeen + 1}, func(key, _ []byte) bool {
		p.building.add(hashKey(key[min(len(key), bucketPrefixBytes):]).hi)
		keysLeft--
		if keysLeft == 0 {
			p.resumeKey = bytes.Clone(key)
		}
		return keysLeft > 0
	})
	switch words := len(p.building.words); {
	case err != nil:
		return err
	case p.building.keyCount > p.building.capacity()/2 && words < maxFilterWords:
		p.startBuild(words * filterGrowthFactor)
	case keysLeft > 0:
		p.active = p.building
		p.keyCountAtActivation = p.building.keyCount
		p.building = nil
	}
	return nil
}

// nextFilterWords returns the size of the filter that should be built, or 0 if no build is due.
func (p *keyPrefilter) nextFilterWords() int {
	switch f := p.active; {
	case f == nil:
		return minFilterWords
	case f.keyCount < max(f.capacity(), 2*p.keyCountAtActivation):
		return 0
	// Many of the filter's keys may have expired, so try the same size first. continueBuild grows it if necessary.
	case p.keysExpire:
		return len(f.words)
	case len(f.words) < maxFilterWords:
		return len(f.words) * filterGrowthFactor
	}
	return 0
}

func (p *keyPrefilter) startBuild(words int) {
	p.building = &bloomFilter{words: make([]uint64, words)}
	p.resumeKey = []byte{prefixSeen}
}
