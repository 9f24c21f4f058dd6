// The words by which one process recognises a message of another, where the format has no field for a code.
// The writer and the reader both take them from here. Either may be of the previous release, so a phrase is
// part of the wire format: reword the rest of a message freely, but not the phrase. Some readers put a phrase
// into a regular expression, so a phrase has no special characters.

/** Phrases in errors and warnings of the API, which `meshctl` recognises. */
export const apiPhrases = {
  /** Starts the refusal of a push whose blob was lost. The push then uploads the blob again. */
  missingBlob: 'the cluster lacks',
  /** Says that a manager has no room for a blob. The push then gives up. */
  noBlobSpace: 'too little space',
  /** Starts the reason for refusing an expired certificate, which `cert add` skips in an `acme.json`. */
  expiredCertificate: 'it expired',
  /** The reason of a 404 for which `ingress errors` looks for a route that is not served. */
  noRoute: 'no route matches this request',
} as const

/** Phrases in the warnings of `GET /info` that `swarm init` and `swarm join` print. */
export const entryWarningPhrases = {
  unusedSetting: 'the swarm setting',
  rootless: 'the engine is rootless',
  outboundOnly: 'this node is outbound only',
} as const
