// Lets OpenSSL's P-384 keys sign through Nettle, by an `EC_KEY_METHOD`.
import { lazyNative, type NativeBinder } from '../native.ts'
import { getP384Signer, scalarBytes } from './nettle.ts'
import { getOpenSsl } from './openssl-calls.ts'

const NID_secp384r1 = 715

/**
 * Makes the `EVP_PKEY` at `key` sign through Nettle, if it is a P-384 key and the system has that
 * library. Otherwise the key stays as it is. Only this thread may sign with it.
 */
export function signThroughNettle(key: bigint): void {
  getKeyChanger()?.(key)
}

const getKeyChanger = lazyNative(bindKeyChanger)

function bindKeyChanger(binder: NativeBinder): ((key: bigint) => void) | null {
  const calls = getOpenSsl()
  const signer = getP384Signer()
  if (calls === null || signer === null) return null
  const ec = binder.bindFunctions('ecKeys')

  // The key is copied for each signature, so nothing has to be freed with a context.
  const privateKey = Buffer.alloc(scalarBytes)
  const sign = binder.bindCallback('signDigest', (digest, length, _inverse, _r, ecKey) => {
    const isCopied = ec.BN_bn2binpad(ec.EC_KEY_get0_private_key(ecKey), privateKey, scalarBytes) > 0
    const halves = isCopied && signer.sign(privateKey, new Uint8Array(binder.view(digest, length)))
    privateKey.fill(0)
    if (!halves) return 0n

    const signature = ec.ECDSA_SIG_new()
    const r = ec.BN_bin2bn(halves, scalarBytes, 0n)
    const s = ec.BN_bin2bn(halves.subarray(scalarBytes), scalarBytes, 0n)
    return signature !== 0n && ec.ECDSA_SIG_set0(signature, r, s) === 1 ? signature : 0n
  })

  // OpenSSL's own `sign` calls ours, and encodes the result.
  const method = ec.EC_KEY_METHOD_new(ec.EC_KEY_OpenSSL())
  const encodingSign = Buffer.alloc(8)
  ec.EC_KEY_METHOD_get_sign(method, encodingSign, 0n, 0n)
  ec.EC_KEY_METHOD_set_sign(method, encodingSign.readBigUInt64LE(), 0n, sign)

  return (key) => {
    const ecKey = ec.EVP_PKEY_get1_EC_KEY(key)
    if (ecKey === 0n) return calls.ERR_clear_error()
    if (ec.EC_GROUP_get_curve_name(ec.EC_KEY_get0_group(ecKey)) === NID_secp384r1) {
      ec.EC_KEY_set_method(ecKey, method)
      ec.EVP_PKEY_set1_EC_KEY(key, ecKey)
    }
    ec.EC_KEY_free(ecKey)
  }
}
