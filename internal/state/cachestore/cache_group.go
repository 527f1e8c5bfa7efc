package cachestore

// A group is a run of ordinary requests that share one write and one wake-up of their caller. The wire protocol does not
// know about groups.

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"math"
	"slices"

	"weir/internal/responsecache"
)

// RecallGroup implements responsecache.GroupMemory.
//
// The server does not reply to a lookup while its key is locked. The group therefore ends with a lookup of a random key,
// which is never locked. The server takes requests in order, so the lookups that have no reply by then are abandoned.
func (c *roleCache) RecallGroup(ctx context.Context, keys []responsecache.Key) ([]responsecache.Lookup, error) {
	var randomKey responsecache.Key
	_, _ = rand.Read(randomKey[:]) // never fails
	order := ascendingOrder(keys)
	sorted := make([]responsecache.Key, len(keys), len(keys)+1)
	for n, i := range order {
		sorted[n] = keys[i]
	}
	replies, err := c.service.sendGroupWithRetry(ctx, c.route, c.newRequests(opLookup, append(sorted, randomKey)))
	if err != nil {
		return nil, err
	}
	c.Release(randomKey)
	lookups := make([]responsecache.Lookup, len(keys))
	for n, i := range order {
		switch replies[n].op {
		case opFound:
			lookups[i] = responsecache.Lookup{Status: responsecache.Hit, Response: replies[n].value}
		case opNotFound:
			lookups[i].Status = responsecache.Miss
		}
	}
	return lookups, nil
}

// ascendingOrder returns the indexes of keys, sorted by their first four bytes. Equal keys keep their order. A store that is
// read in ascending order opens each of its files and index blocks only once.
func ascendingOrder(keys []responsecache.Key) []uint64 {
	order := make([]uint64, len(keys))
	for i := range keys {
		order[i] = uint64(binary.BigEndian.Uint32(keys[i][:]))<<32 | uint64(i)
	}
	slices.Sort(order)
	for n := range order {
		order[n] &= math.MaxUint32
	}
	return order
}

// newRequests is newRequest for several keys, with one allocation for all.
func (c *roleCache) newRequests(o opcode, keys []responsecache.Key) []message {
	requests := slices.Repeat([]message{c.newRequest(o, responsecache.Key{})}, len(keys))
	cacheKeys := bytes.Repeat(requests[0].key, len(keys))
	for i := range keys {
		requests[i].key = cacheKeys[i*cacheKeyBytes:][:cacheKeyBytes]
		copy(requests[i].key[digestBytes:], keys[i][:])
	}
	return requests
}

// StoreGroup implements responsecache.GroupMemory. The server commits and replies in order, so the last reply covers all.
func (c *roleCache) StoreGroup(ctx context.Context, keys []responsecache.Key, responses [][]byte) (err error) {
	defer func() {
		if err != nil {
			for _, key := range keys {
				c.Release(key)
			}
		}
	}()
	requests := c.newRequests(opStore, keys)
	for i := range keys {
		if len(responses[i]) > responsecache.MaxResponseBytes {
			return responsecache.ErrTooLarge
		}
		requests[i].value = responses[i]
	}
	replies, err := c.service.sendGroupWithRetry(ctx, c.route, requests)
	for i, reply := range replies {
		if reply.op == opFound {
			responses[i] = reply.value
		}
	}
	return err
}
