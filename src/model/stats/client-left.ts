// When a client counts as having left, and how its request is recorded.

/**
 * The status of a request whose client left before the head of the response, as in nginx and Traefik.
 * It appears in logs and figures, and is never sent.
 */
export const clientClosedRequest = 499

/**
 * How long a client must have waited for its closing to mean that it has given up. A client
 * that half-closes and still wants the response sends its FIN sooner, together with its request.
 */
export const giveUpGapMs = 100
