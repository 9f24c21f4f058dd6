import type { ErrorPageMiddleware, StatusRange } from '#model/edge/middleware.ts'
import type { EdgeRequest } from '../http/message/edge-request.ts'
import type {
  MiddlewareStep,
  PendingStep,
  Subrequest,
  SubrequestSender,
} from './middleware-step.ts'

/**
 * Matches Range and the `If-…` fields, which the request for an error page omits. They refer to
 * what the client has asked for, and would get only a part of the page or none.
 */
const conditionalName = /^(?:range$|if-)/i
/**
 * The longest target of an error page. Together with the client's fields, it must fit the codecs'
 * buffers.
 */
const maxTargetLength = 64 * 1024

/**
 * Traefik's `errors`: replaces a response that has one of the statuses by an error page, whether a
 * task, a later middleware or the proxy has made the response. The client gets its status with the
 * fields and the body of the page, which is fetched with the client's own fields.
 */
export function errorPage(config: ErrorPageMiddleware, send: SubrequestSender): MiddlewareStep {
  const { target, upstream } = config
  const listed = config.requestHeaders?.map((name) => name.toLowerCase())
  const isSent = (name: string): boolean =>
    !conditionalName.test(name) && listed?.includes(name.toLowerCase()) !== false

  const fetchPage = (original: number, status: number, request: EdgeRequest): PendingStep => {
    const fallback = { status, reason: 'the error page is not available' }

    const host = request.publicHost
    const scheme = request.isForwardedHttps ? 'https' : 'http'
    const path = target
      .replaceAll('{status}', String(status))
      .replaceAll('{originalStatus}', String(original))
      .replaceAll('{url}', () => escapeQuery(`${scheme}://${host}${request.target}`))
    const url = path.length > maxTargetLength ? null : URL.parse(`http://${host}${path}`)
    if (url === null) {
      return { wait: (onResult) => queueMicrotask(() => onResult(fallback)), cancel: () => {} }
    }

    const page: Subrequest = {
      upstream,
      purpose: `the error page of ${upstream}`,
      fallback,
      writeHead(head, { fields }) {
        head.loadGet(url)
        head.fields.copyFrom(fields)
        for (let index = 0; index < fields.fieldCount; index++) {
          if (!fields.isPlain(index) || !isSent(fields.nameAt(index))) head.fields.removeAt(index)
        }
      },
      decide: ({ fields, body }) => ({ status, reason: '', fields: fields.toList(), body }),
    }
    return send(page, request)
  }

  return {
    onRequest: () => null,
    replaceResponse(original, request) {
      const status = statusOfPage(config, original)
      return status === null ? null : fetchPage(original, status, request)
    },
  }
}

/** Returns the status of the page that replaces a response, or null if the response stays. */
export function statusOfPage(config: ErrorPageMiddleware, original: number): number | null {
  for (const range of config.statuses) {
    if (contains(range, original)) return rewriteStatus(config, original)
  }
  return null
}

const rewriteStatus = ({ rewrites }: ErrorPageMiddleware, original: number): number =>
  rewrites.find(([range]) => contains(range, original))?.[1] ?? original

const contains = (range: StatusRange, status: number): boolean =>
  status >= range[0] && status <= range[1]

/**
 * Percent-encodes like Go's `url.QueryEscape`, for text with one character for each byte and no
 * space.
 */
const escapeQuery = (text: string): string =>
  text.replace(/[^\w.~-]/g, (char) => `%${char.charCodeAt(0).toString(16).toUpperCase()}`)
