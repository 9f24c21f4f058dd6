// The codes of a failed connection to a receiver.

/** Returns the code, with its meaning if that points to another remedy than a check of the network. */
export function explainCode(code = 'unknown error'): string {
  if (/SELF_SIGNED|^UNABLE_TO_(?:VERIFY_LEAF|GET_ISSUER)/.test(code)) {
    return `${code}: its CA is not trusted; for a private one, add the same URL with --ca-file`
  }
  if (code === 'ERR_SSL_WRONG_VERSION_NUMBER' || code === 'EPROTO') {
    return `${code}: the port may not begin with TLS, as smtps:// and https:// need`
  }
  return code
}
