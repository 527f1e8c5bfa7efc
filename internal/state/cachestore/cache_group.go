package cachestore

// A group is a run of ordinary requests that share one write and one wake-up of their caller. The wire protocol does not
// know about groups.

import (
	"context"
	"crypto/rand"

	"weir/internal/responsecache"
)

// RecallGroup implements responsecache.GroupMemory.
//
// The server does not reply to a lookup while its key is locked. The group therefore ends with a lookup of a random key,
// which is never locked. The server takes requests in order, so the lookups that have no reply by then are abandoned.
func (c *roleCache) RecallGroup(ctx context.Context, keys []responsecache.Key) ([]responsecache.Lookup, error) {
	var randomKey responsecache.Key
	_, _ = rand.Read(randomKey[:]) // never fails
	requests := make([]message, 0, len(keys)+1)
	for _, key := range keys {
		requests = append(requests, c.newRequest(opLookup, key))
	}
	replies, err := c.service.sendGroupWithRetry(ctx, c.route, append(requests, c.newRequest(opLookup, randomKey)))
	if err != nil {
		return nil, err
	}
	c.Release(randomKey)
	lookups := make([]responsecache.Lookup, len(keys))
	for i := range lookups {
		switch replies[i].op {
		case opFound:
			lookups[i] = responsecache.Lookup{Status: responsecache.Hit, Response: replies[i].value}
		case opNotFound:
			lookups[i].Status = responsecache.Miss
		}
	}
	return lookups, nil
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
	requests := make([]message, len(keys))
	for i, key := range keys {
		if len(responses[i]) > responsecache.MaxResponseBytes {
			return responsecache.ErrTooLarge
		}
		requests[i] = c.newRequest(opStore, key)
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
