import { assert } from '#mesh/base/assert.ts'
import { headroom } from '../arena.ts'
import { lazyNative, type NativeBinder } from '../native.ts'
import { getSyscalls, type TlsObjectType } from '../syscalls.ts'

/** The functions of Node's OpenSSL, with helpers for native memory, bound for one thread. */
export type OpenSsl = ReturnType<typeof bindOpenSsl>

/** Returns this thread's OpenSSL bindings, or null if Node lacks `node:ffi`. */
export const getOpenSsl: () => OpenSsl | null = lazyNative(bindOpenSsl)

interface BufferAddresses {
  readonly base: bigint
  readonly payload: bigint
}

function bindOpenSsl(binder: NativeBinder) {
  const { ffi, view } = binder
  const read = (address: bigint, length: number): Buffer =>
    Buffer.from(ffi.toArrayBuffer(address, length))
  const openssl = binder.bindFunctions('openssl')

  // Sessions and contexts are tracked, so that they are freed even if this thread dies.
  const kernel = getSyscalls()
  const track = (type: TlsObjectType, address: bigint): bigint => {
    kernel?.tracker?.trackTlsObject(type, address)
    return address
  }
  const free = (type: TlsObjectType, address: bigint): void => {
    kernel?.tracker?.untrackTlsObject(type, address)
    openssl[`${type}_free`](address)
  }

  // Cached, because the same slabs recur and `getRawPointer` costs more than the OpenSSL call.
  // Most slices start after the headroom, and so need no new BigInt.
  const addresses = new WeakMap<Uint8Array, BufferAddresses>()
  const lookUpAddresses = (bytes: Uint8Array): BufferAddresses => {
    const base = ffi.getRawPointer(bytes)
    const found = { base, payload: base + BigInt(headroom) }
    addresses.set(bytes, found)
    return found
  }

  return {
    ...openssl,
    SSL_CTX_new: (method: bigint): bigint => track('SSL_CTX', openssl.SSL_CTX_new(method)),
    SSL_CTX_free: (context: bigint): void => free('SSL_CTX', context),
    SSL_new: (context: bigint): bigint => track('SSL', openssl.SSL_new(context)),
    SSL_free: (session: bigint): void => free('SSL', session),
    readString: (address: bigint): string => ffi.toString(address) ?? '',
    view,
    /**
     * Returns the address of a slice. The caller must keep `bytes` alive while the address is in
     * use.
     */
    address: (bytes: Uint8Array, offset: number, length: number): bigint => {
      assert(
        offset >= 0 && length >= 0 && offset + length <= bytes.length,
        'the slice is within its buffer',
      )
      const { base, payload } = addresses.get(bytes) ?? lookUpAddresses(bytes)
      if (offset === headroom) return payload
      return offset === 0 ? base : BigInt.asUintN(64, base + BigInt(offset))
    },
    /**
     * A callback for `SSL_CTX_set_cert_verify_callback` that accepts every certificate. The caller
     * verifies the peer after the handshake.
     */
    acceptAnyCertificate: binder.bindCallback('verifyCertificate', () => 1),
    /**
     * A callback for `SSL_CTX_set_alpn_select_cb` that selects the first offered protocol that is
     * supported. Its last argument points to the supported protocols, as an ALPN list that is
     * preceded by its length in one byte.
     */
    selectAlpn: binder.bindCallback(
      'selectProtocol',
      (_session, chosen, chosenLength, offered, length, supported) => {
        const names = splitProtocols(read(supported + 1n, ffi.getUint8(supported)))
        const match = splitProtocols(read(offered, length)).find(({ name }) =>
          names.some((each) => each.name === name),
        )
        if (match === undefined) return SSL_TLSEXT_ERR_ALERT_FATAL
        ffi.setUint64(chosen, 0, offered + BigInt(match.at))
        ffi.setUint8(chosenLength, 0, match.name.length)
        return 0
      },
    ),
  }
}

/** Splits an ALPN list of length-prefixed names (RFC 7301 §3.1) into names and their offsets. */
function splitProtocols(list: Buffer): { readonly name: string; readonly at: number }[] {
  const names = []
  for (let at = 1; at <= list.length; at += 1 + (list[at - 1] ?? 0)) {
    names.push({ name: list.toString('latin1', at, at + (list[at - 1] ?? 0)), at })
  }
  return names
}

const SSL_TLSEXT_ERR_ALERT_FATAL = 2
