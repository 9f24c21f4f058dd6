/** The names and values of RFC 7541 Appendix A. The first entry has the index 1. */
export const staticTable: readonly (readonly [name: string, value: string])[] = [
  [':authority', ''],
  [':method', 'GET'],
  [':method', 'POST'],
  [':path', '/'],
  [':path', '/index.html'],
  [':scheme', 'http'],
  [':scheme', 'https'],
  ...['200', '204', '206', '304', '400', '404', '500'].map((code) => [':status', code] as const),
  ['accept-charset', ''],
  ['accept-encoding', 'gzip, deflate'],
  ...`accept-language accept-ranges accept access-control-allow-origin age allow authorization
    cache-control content-disposition content-encoding content-language content-length
    content-location content-range content-type cookie date etag expect expires from host if-match
    if-modified-since if-none-match if-range if-unmodified-since last-modified link location
    max-forwards proxy-authenticate proxy-authorization range referer refresh retry-after server
    set-cookie strict-transport-security transfer-encoding user-agent vary via www-authenticate`
    .split(/\s+/)
    .map((name) => [name, ''] as const),
]

/** The indexes of the names that the proxy generates. */
export const staticIndex = {
  authority: 1,
  method: 2,
  path: 4,
  schemeHttp: 6,
  schemeHttps: 7,
  status: 8,
  contentLength: 28,
} as const

/** The initial SETTINGS_HEADER_TABLE_SIZE in bytes. The proxy never announces another. */
export const defaultTableBytes = 4096
