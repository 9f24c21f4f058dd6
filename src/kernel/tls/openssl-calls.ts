import { assert } from '../../../mesh/base/assert.ts'
import { nativeCalls } from '../syscalls.ts'
import type { TlsType } from '../thread-resources.ts'
import { native, type Native } from '../native.ts'

export type TlsCalls = ReturnType<typeof bindCalls>

export const tlsCalls: () => TlsCalls | null = native(bindCalls)

function bindCalls(from: Native) {
  const { memory, view } = from
  const read = (address: bigint, length: number): Buffer =>
    Buffer.from(memory.toArrayBuffer(address, length))
  const openssl = from.functionsOf('openssl')
  const kernel = nativeCalls()
  const made = (type: TlsType, address: bigint): bigint => {
    kernel?.estate?.made(type, address)
    return address
  }
  const free = (type: TlsType, address: bigint): void => {
    kernel?.estate?.freed(type, address)
    openssl[`${type}_free`](address)
  }
  // The same few slabs come again and again, and to ask Node costs more than the call they are for.
  const addresses = new WeakMap<Uint8Array, bigint>()
  const locate = (bytes: Uint8Array): bigint => {
    const address = memory.getRawPointer(bytes)
    addresses.set(bytes, address)
    return address
  }
  return {
    ...openssl,
    SSL_CTX_new: (method: bigint): bigint => made('SSL_CTX', openssl.SSL_CTX_new(method)),
    SSL_CTX_free: (context: bigint): void => free('SSL_CTX', context),
    SSL_new: (context: bigint): bigint => made('SSL', openssl.SSL_new(context)),
    SSL_free: (session: bigint): void => free('SSL', session),
    text: (address: bigint): string => memory.toString(address) ?? '',
    read,
    view,
    /** Of a part of these bytes. Whoever calls it keeps them for as long as the address is used. */
    address: (bytes: Uint8Array, offset: number, length: number): bigint => {
      assert(offset >= 0 && length >= 0 && offset + length <= bytes.length, 'a part lies within')
      const first = addresses.get(bytes) ?? locate(bytes)
      return offset === 0 ? first : BigInt.asUintN(64, first + BigInt(offset))
    },
    /** For `SSL_CTX_set_cert_verify_callback`: who it is, is asked once hands are shaken. */
    takeAnyCertificate: from.callback('verifyCertificate', () => 1),
    /** For `SSL_CTX_set_alpn_select_cb`, whose last argument is the one name that is spoken. */
    chooseProtocol: from.callback(
      'selectProtocol',
      (_session, chosen, chosenLength, offered, length, wanted) => {
        const name = read(wanted, 1 + memory.getUint8(wanted))
        const at = nameAt(read(offered, length), name)
        if (at < 0) return refuseProtocol
        memory.setUint64(chosen, 0, offered + BigInt(at + 1))
        memory.setUint8(chosenLength, 0, name.length - 1)
        return 0
      },
    ),
  }
}

/** Where it stands among others, each with its length ahead; -1 when it does not. */
function nameAt(names: Buffer, name: Buffer): number {
  for (let at = 0; at < names.length; at += 1 + (names[at] ?? 0)) {
    if (name.equals(names.subarray(at, at + name.length))) return at
  }
  return -1
}

/** SSL_TLSEXT_ERR_ALERT_FATAL. */
const refuseProtocol = 2
