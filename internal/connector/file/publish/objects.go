package publish

// The paths of a Step may be the addresses of objects. A store has no rename, so a move is an upload or a copy, and an object's
// token takes the place of a file's stamp. An object is removed only while it has the ETag that the step has recorded.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"sync/atomic"
	"unicode/utf8"

	"github.com/zeebo/xxh3"
	"golang.org/x/sync/errgroup"

	"weir/internal/connector/filetable"
)

// maxConcurrentRequests limits the steps for objects that run at a time. Each takes a few round trips.
const maxConcurrentRequests = 16

// An Object describes what a store has at an address.
type Object struct {
	Address, ETag string
	Size          int64
	// Token tells an object that weir has written from any other at that address, and Mark is its OwnerMark. A listing has neither.
	Token, Mark string
}

// ObjectStore is the store behind all addresses of objects. Its methods retry for a while, and are safe for concurrent use.
type ObjectStore interface {
	// List returns the objects whose addresses begin with prefix.
	List(ctx context.Context, prefix string) ([]Object, error)
	// Stat returns fs.ErrNotExist if there is no object.
	Stat(ctx context.Context, address string) (Object, error)
	// Upload stores a local file under the Address, the Token and the Mark of to.
	Upload(ctx context.Context, path string, to Object) error
	// Copy is Upload for an object, whose other metadata it keeps.
	Copy(ctx context.Context, from string, to Object) error
	// Remove deletes an object if it exists, and has the given ETag.
	Remove(ctx context.Context, address, etag string) error
}

var registeredStore atomic.Pointer[ObjectStore]

// RegisterObjectStore is called with the drivers, which only a program's entry point links.
func RegisterObjectStore(store ObjectStore) { registeredStore.Store(&store) }

// objects panics without a store. No sink could have written an object then.
func objects() ObjectStore { return *registeredStore.Load() }

// IsObject reports whether a location is the address of an object.
func IsObject(location string) bool { return strings.HasPrefix(location, "s3://") }

// IsGone reports whether a file or an object is known not to exist.
func IsGone(location string) bool {
	if !IsObject(location) {
		return filetable.IsGone(location)
	}
	_, err := objects().Stat(context.Background(), location)
	return errors.Is(err, fs.ErrNotExist)
}

// OwnerMark returns the metadata by which the data directory with that filetable.Table.OwnerID recognizes its object. Whoever
// overwrites the object drops the mark, and a copy has one for another address. size is negative if it is not known yet.
//
// The mark is stored with the object itself, because a list elsewhere would lack an object whose writer was killed.
func OwnerMark(owner, address string, size int64) string {
	return fmt.Sprintf("%016x", xxh3.HashString(fmt.Sprint(owner, " ", address, " ", max(size, -1))))
}

// IsOwnedBy reports whether an object from Stat is as that owner has written it.
func (o Object) IsOwnedBy(owner string) bool {
	return o.Mark == OwnerMark(owner, o.Address, o.Size) || o.Mark == OwnerMark(owner, o.Address, -1)
}

func (s Step) hasObject() bool { return IsObject(s.From) || IsObject(s.To) }

// target describes the object that a move or a backup creates.
func (s Step) target() Object {
	token := s.Token
	if !IsObject(s.From) {
		token = fmt.Sprintf("%x-%x", s.Stamp.Size, s.Stamp.ModTime)
	}
	return Object{Address: s.To, Token: token, Mark: OwnerMark(s.Owner, s.To, s.Stamp.Size)}
}

// statIfExists returns the zero value if there is no object.
func statIfExists(ctx context.Context, address string) (Object, error) {
	object, err := objects().Stat(ctx, address)
	if errors.Is(err, fs.ErrNotExist) {
		return Object{}, nil
	}
	return object, err
}

// isObjectMoveDue is isDue for a move to an object. An upload replaces whatever has the name, but a copy needs a free one.
func (s Step) isObjectMoveDue(ctx context.Context) (bool, error) {
	if !utf8.ValidString(s.To) {
		return false, errors.New("the name of an object must be UTF-8")
	}
	if info, err := os.Lstat(s.From); !IsObject(s.From) && err == nil && info.Size() == s.Stamp.Size {
		return true, nil
	}
	target, err := statIfExists(ctx, s.To)
	if err != nil || target.Token == s.target().Token {
		return false, err
	}
	if IsObject(s.From) && target.Address == "" {
		if source, err := statIfExists(ctx, s.From); err != nil || source.ETag == s.ETag {
			return err == nil, err
		}
	}
	return false, ErrLost
}

func (s Step) checkObjectMove(ctx context.Context) error {
	_, err := s.isObjectMoveDue(ctx)
	return err
}

func (s Step) applyObjectMove(ctx context.Context) error {
	switch isDue, err := s.isObjectMoveDue(ctx); {
	case !isDue:
		return err
	case IsObject(s.From): // RemoveStaging deletes the source.
		return objects().Copy(ctx, s.From, s.target())
	}
	if err := objects().Upload(ctx, s.From, s.target()); err != nil {
		return err
	}
	return os.Remove(s.From)
}

// applyObjectRemoval removes an old object, after it has made the backup that the step may have. A step without an ETag removes
// the object if that has the mark of its owner.
func (s Step) applyObjectRemoval(ctx context.Context) error {
	old, err := statIfExists(ctx, s.From)
	isUnchanged := old.ETag == s.ETag
	if s.ETag == "" {
		isUnchanged = old.IsOwnedBy(s.Owner) || s.MayBeUnmarked && old.Mark == ""
	}
	if err != nil || old.Address == "" || !isUnchanged {
		return err
	}
	if s.IsBackup {
		if err := objects().Copy(ctx, s.From, s.target()); err != nil {
			return err
		}
	}
	return objects().Remove(ctx, s.From, old.ETag)
}

// forObjectSteps calls do concurrently, either for the moves to objects, or for the other steps with objects.
func (p Publication) forObjectSteps(areMoves bool, do func(Step, context.Context) error) error {
	var steps []Step
	for _, s := range p.Steps {
		if s.hasObject() && s.isMove() == areMoves {
			steps = append(steps, s)
		}
	}
	return forEach(steps, func(ctx context.Context, s *Step) error { return objectError(cmp.Or(s.To, s.From), do(*s, ctx)) })
}

// forEach calls do concurrently for each item, until one call fails.
func forEach[T any](items []T, do func(context.Context, *T) error) error {
	group, ctx := errgroup.WithContext(context.Background())
	group.SetLimit(maxConcurrentRequests)
	for i := 0; i < len(items) && ctx.Err() == nil; i++ {
		group.Go(func() error { return do(ctx, &items[i]) })
	}
	return group.Wait()
}

// objectError gives an error the form that the steps for files have. err may be nil.
func objectError(address string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: "publish", Path: address, Err: err}
}

// removePrefix deletes all objects below a hidden prefix.
func removePrefix(prefix string) error {
	staged, err := objects().List(context.Background(), prefix)
	if err == nil {
		err = forEach(staged, func(ctx context.Context, o *Object) error { return objects().Remove(ctx, o.Address, o.ETag) })
	}
	return objectError(prefix, err)
}
