package cachestore

import (
	"encoding/hex"
	"encoding/json"
	"os"
	"path/filepath"

	"weir/internal/base/atomicfile"
	"weir/internal/failure/exitcode"
	"weir/internal/responsecache"
)

// catalogFileName is the file of the Catalog in the store of a run.
const catalogFileName = "catalog.json"

// A Namespace is the prefix under which the responses of one version of a role are stored. Without a Catalog, it is the
// fingerprint that the role's nodes compute.
type Namespace [digestBytes]byte

// MarshalText encodes n in hex.
func (n Namespace) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, n[:]), nil }

// UnmarshalText decodes the result of MarshalText.
func (n *Namespace) UnmarshalText(text []byte) error {
	if len(text) != hex.EncodedLen(len(n)) {
		return hex.ErrLength
	}
	_, err := hex.Decode(n[:], text)
	return err
}

// A Catalog records which version of a role has produced which responses in the store of a run. The command updates it
// before it starts any node. DESIGN.md explains why.
type Catalog struct {
	// Aliases maps each fingerprint that nodes may send to the namespace that serves it.
	Aliases map[Namespace]Namespace `json:"aliases"`
	// Roles has the versions of each role, the most recently used first.
	Roles map[string][]RoleVersion `json:"roles"`
}

// A RoleVersion is a role between two edits.
type RoleVersion struct {
	responsecache.Snapshot           // zero if the responses were stored without a Catalog
	Namespace              Namespace `json:"namespace"`
	// Outputs lists the Surroundings that have changed during a run, which the program is therefore taken to write.
	Outputs []string `json:"outputs,omitempty"`
	// Running holds the Surroundings at the start of a run, until that run ends. A kill leaves it set.
	Running *responsecache.Surroundings `json:"running,omitempty"`
	// Superseded is set once a later version has inherited these responses, or has processed all input.
	Superseded bool `json:"superseded,omitempty"`
}

// LoadCatalog reads the catalog of the store in dir, which is empty if there is none.
func LoadCatalog(dir string) (c Catalog, _ error) {
	if err := loadJSON(dir, catalogFileName, &c); err != nil {
		return c, err
	}
	if c.Aliases == nil || c.Roles == nil {
		c = Catalog{Aliases: make(map[Namespace]Namespace), Roles: make(map[string][]RoleVersion)}
	}
	return c, nil
}

// Save durably replaces the catalog of the store in dir.
func (c Catalog) Save(dir string) error {
	text, _ := json.Marshal(c) // cannot fail for these types
	err := os.MkdirAll(dir, 0o700)
	if err == nil {
		err = atomicfile.Replace(filepath.Join(dir, catalogFileName), text, true)
	}
	if err != nil {
		return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
	}
	return nil
}

// resolveAlias replaces the fingerprint in the cache key of m with its namespace. The catalog then decides alone which
// versions share responses, so a lookup loses its family.
func (s *storeServer) resolveAlias(m *message) {
	if m.op > opDeleteRole || len(m.key) != cacheKeyBytes {
		return
	}
	if namespace, found := s.aliases[Namespace(m.key)]; found {
		copy(m.key, namespace[:])
		if m.op == opLookup && m.familyName() != "" {
			m.value = nil
		}
	}
}
