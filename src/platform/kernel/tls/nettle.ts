// ECDSA signatures on P-384 by the system's Nettle, the library of GnuTLS. Node's OpenSSL has only
// generic code for that curve, and takes six times as long.
import { orNull } from '#mesh/base/mesh-error.ts'
import { lazyNative, type NativeBinder } from '../native.ts'

/** The file name of the library in Nettle 3.6 to 3.10, whose structures this module knows. */
export const nettleLibrary = 'libhogweed.so.6'

/** The size of a private key, and of each half of a signature. */
export const scalarBytes = 48

/** The size of GMP's `mpz_t`, and of Nettle's `struct ecc_scalar`. */
const structBytes = 16

/** Signs digests on one thread. */
export interface P384Signer {
  /** Returns `r` and `s`, valid until the next call. Null if `privateKey` is outside the group. */
  sign(privateKey: Buffer, digest: Uint8Array): Buffer | null
}

/** Returns this thread's signer, or null if the system lacks the library. */
export const getP384Signer: () => P384Signer | null = lazyNative(bindSigner)

function bindSigner(binder: NativeBinder): P384Signer | null {
  const nettle = orNull(() => binder.bindFunctions('nettle', nettleLibrary))
  if (nettle === null) return null
  const { RAND_priv_bytes } = binder.bindFunctions('ecKeys')
  const size = BigInt(scalarBytes)

  const integer = Buffer.alloc(structBytes)
  const scalar = Buffer.alloc(structBytes)
  const signature = Buffer.alloc(2 * structBytes)
  const result = Buffer.alloc(2 * scalarBytes)
  const noKey = Buffer.alloc(scalarBytes, 1)
  nettle.nettle_mpz_init_set_str_256_u(integer, size, noKey)
  nettle.nettle_ecc_scalar_init(scalar, nettle.nettle_get_secp_384r1())
  nettle.nettle_dsa_signature_init(signature)

  const random = binder.bindCallback('randomBytes', (_context, length, destination) => {
    // Nettle cannot be told of a failure, and a nonce that is not random gives the key away.
    if (RAND_priv_bytes(destination, Number(length)) !== 1) process.abort()
  })
  const loadKey = (key: Buffer): boolean => {
    nettle.nettle_mpz_set_str_256_u(integer, size, key)
    return nettle.nettle_ecc_scalar_set(scalar, integer) === 1
  }

  return {
    sign(privateKey, digest) {
      const isValid = loadKey(privateKey)
      if (isValid) {
        nettle.nettle_ecdsa_sign(scalar, 0n, random, BigInt(digest.length), digest, signature)
      }
      // Overwrites the two copies of the key in GMP's memory.
      loadKey(noKey)
      if (!isValid) return null

      nettle.nettle_mpz_get_str_256(size, result, signature)
      const s = signature.subarray(structBytes)
      nettle.nettle_mpz_get_str_256(size, result.subarray(scalarBytes), s)
      return result
    },
  }
}
