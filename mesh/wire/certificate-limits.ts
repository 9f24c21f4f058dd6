// The bounds on a node's certificates. They are apart from the schemas that use them, because the schema
// library would cost each worker thread of the ingress 3 MB.

/**
 * Largest certificate that a node accepts, as DER. With ML-DSA-65, one of ours has 5.8 kB. A chain
 * of nine must stay below the 100 kB that OpenSSL allows.
 */
export const maxCertificateBytes = 8192
/** Most certificates from a leaf to a root, with an intermediate and the cross certificates. */
export const maxChainLength = 8
