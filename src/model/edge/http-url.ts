/** The server that an `http` or `https` URL names. */
export interface HttpOrigin {
  readonly scheme: 'http' | 'https'
  /** The host name or IP address, in lower case. An IPv6 address keeps its brackets. */
  readonly host: string
  readonly port: number
}

const urlPattern = /^(https?):\/\/([\w.-]+|\[[\da-f:.]+\])(?::(\d{1,5}))?(?:[/?][!-~]*)?$/

/** Parses an absolute URL without user information. Returns null for any other text. */
export function parseHttpUrl(text: string): HttpOrigin | null {
  const [, name, host, digits] = urlPattern.exec(text.toLowerCase()) ?? []
  if (host === undefined) return null
  const scheme = name === 'https' ? 'https' : 'http'
  const port = Number(digits ?? (scheme === 'https' ? 443 : 80))
  return port >= 1 && port <= 65_535 ? { scheme, host, port } : null
}

/** Whether a URL names a user, as `http://ann:secret@host/` does. */
export const hasUserInfo = (text: string): boolean => /^https?:\/\/[^/?#]*@/i.test(text)
