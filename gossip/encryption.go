package gossip

import (
	"crypto/cipher"
	"crypto/fips140"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"golang.org/x/crypto/chacha20poly1305"

	"weir/internal/failure/exitcode"
)

const (
	// secretBytes is the length of a cluster secret.
	secretBytes = 32
	// cipherOverheadBytes is what encryption adds to a packet: a version byte, the nonce and the authentication tag.
	cipherOverheadBytes = 1 + chacha20poly1305.NonceSizeX + chacha20poly1305.Overhead
	// maxPacketBytes is the maximum size of an encrypted gossip packet. The multiplexer that shares the UDP port with QUIC
	// adds two bytes. That makes 1200, the size of QUIC's initial packets, which every network path must carry.
	maxPacketBytes = 1198
)

// cipherVersion is the first byte of a packet. It names XChaCha20-Poly1305, whose random 192-bit nonces impose no practical limit
// on the packets of one key.
const cipherVersion = 2

// These are message types of hashicorp/memberlist, the gossip library (see its net.go). The first byte of a message is
// its type.
const (
	msgTypeCompound = 7  // wraps several messages
	msgTypeCompress = 9  // a compressed message
	msgTypeCRC      = 12 // wraps one message, and adds a 4-byte checksum
)

var (
	errDecrypt    = errors.New("the packet is from another cluster or was changed on its way")
	errCompressed = errors.New("the message is compressed, and weir never compresses gossip")
)

// packetCipher encrypts and authenticates gossip packets under keys that are derived from the cluster secret.
// Packets from another cluster therefore fail to decrypt. weir does not use memberlist's built-in encryption, because it
// must inspect the plaintext in order to reject compressed messages. The gossip that memberlist exchanges over streams
// instead of packets needs no such encryption, because those streams run inside mutual TLS.
type packetCipher struct{ aead cipher.AEAD }

func newPacketCipher(secret []byte) (packetCipher, error) {
	if fips140.Enforced() {
		return packetCipher{}, exitcode.Errorf(exitcode.Config,
			"GODEBUG=fips140=only forbids XChaCha20-Poly1305, which encrypts gossip: run weir with GODEBUG=fips140=on, if your policy allows that")
	}
	key, err := hkdf.Key(sha256.New, secret, nil, "weir gossip 2", chacha20poly1305.KeySize)
	if err != nil {
		return packetCipher{}, fmt.Errorf("derive the gossip key: %w", err)
	}
	xchacha, err := chacha20poly1305.NewX(key)
	if err != nil {
		return packetCipher{}, fmt.Errorf("gossip cipher: %w", err)
	}
	return packetCipher{xchacha}, nil
}

// keyring holds a cipher for each secret that the node accepts, oldest first. There are several while the secret is
// being rotated. Packets are sent with the oldest secret, which all nodes have.
type keyring []packetCipher

func (ring keyring) decrypt(b []byte) (plain []byte, err error) {
	for _, c := range ring {
		if plain, err = c.decrypt(b); !errors.Is(err, errDecrypt) {
			break
		}
	}
	return plain, err
}

// SetSecrets replaces the secrets whose packets are accepted. The oldest comes first, and is used for sending.
func (g *Gossip) SetSecrets(secrets [][]byte) (err error) {
	if len(secrets) == 0 {
		return errors.New("gossip: there is no secret")
	}
	ring := make(keyring, len(secrets))
	for i, secret := range secrets {
		if ring[i], err = newPacketCipher(secret); err != nil {
			return err
		}
	}
	g.transport.keyring.Store(&ring)
	return nil
}

// encrypt returns the encrypted packet in a new slice.
func (c packetCipher) encrypt(b []byte) []byte {
	out := make([]byte, 1+chacha20poly1305.NonceSizeX, len(b)+cipherOverheadBytes)
	out[0] = cipherVersion
	_, _ = rand.Read(out[1:]) // never fails
	return c.aead.Seal(out, out[1:], b, out[:1])
}

// decrypt returns the plaintext in a new slice. It rejects compressed messages, because a short one can expand to many
// times its size.
func (c packetCipher) decrypt(b []byte) ([]byte, error) {
	if len(b) < cipherOverheadBytes || b[0] != cipherVersion {
		return nil, errDecrypt
	}
	const nonceEnd = 1 + chacha20poly1305.NonceSizeX
	plain, err := c.aead.Open(nil, b[1:nonceEnd], b[nonceEnd:], b[:1])
	if err != nil {
		return nil, errDecrypt
	}
	if mayBeCompressed(plain) {
		return nil, errCompressed
	}
	return plain, nil
}

// mayBeCompressed reports whether a memberlist message, or one nested in it, is compressed. It also returns true for
// deeper nesting than memberlist ever produces, which is a CRC wrapper around a compound message of plain messages.
func mayBeCompressed(b []byte) bool {
	if len(b) >= 5 && b[0] == msgTypeCRC {
		b = b[5:]
	}
	if len(b) == 0 || b[0] != msgTypeCompound {
		return len(b) > 0 && b[0] == msgTypeCompress
	}
	// A compound message consists of its type, a count, a 2-byte length for each nested message, and then those messages.
	if len(b) < 2 || len(b)-2 < 2*int(b[1]) {
		return false // memberlist drops it
	}
	count := int(b[1])
	lengths, parts := b[2:2+2*count], b[2+2*count:]
	for i := range count {
		n := int(binary.BigEndian.Uint16(lengths[2*i:]))
		if n > len(parts) {
			return false // memberlist drops the rest
		}
		if n > 0 && (parts[0] == msgTypeCompress || parts[0] == msgTypeCompound) {
			return true
		}
		parts = parts[n:]
	}
	return false
}
