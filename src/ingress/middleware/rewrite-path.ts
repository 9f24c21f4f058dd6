// The middlewares that change a request's path. The query is always kept.
import { RE2JS } from 're2js'
import { ascii } from '../http/message/char-classes.ts'
import type { EdgeRequest } from '../http/message/edge-request.ts'
import { FieldName } from '../http/message/editable-fields.ts'
import type { DirectResponse } from '../http/message/local-reply.ts'
import { decodePath, encodePath } from '../http/message/request-path.ts'
import type { MiddlewareStep } from './middleware-step.ts'
import { compileReplacement } from './replacement.ts'

const prefixName = new FieldName('X-Forwarded-Prefix')
const replacedPathName = new FieldName('X-Replaced-Path')
const dotSegment = { status: 400, reason: 'the rewritten path has a dot segment' }

/** Traefik's `stripprefix`. The first prefix that fits is removed, also within a segment. */
export function stripPrefix(prefixes: readonly string[], forcesSlash = false): MiddlewareStep {
  const encoded = prefixes.map(encodePath)
  return {
    onRequest(request) {
      const { path } = request
      const prefix = encoded.find((each) => path.startsWith(each))
      if (prefix === undefined) return null
      return strip(request, prefix, path.slice(prefix.length) || (forcesSlash ? '/' : ''))
    },
  }
}

/** Traefik's `stripprefixregex`. A pattern must match at the start of the path. */
export function stripPrefixRegex(patterns: readonly string[]): MiddlewareStep {
  const compiled = patterns.map((pattern) => RE2JS.compile(pattern))
  return {
    onRequest(request) {
      const path = decodePath(request.path)
      for (const pattern of compiled) {
        const matcher = pattern.matcher(path)
        const end = matcher.lookingAt() ? matcher.end() : 0
        if (end > 0)
          return strip(request, encodePath(path.slice(0, end)), encodePath(path.slice(end)))
      }
      return null
    },
  }
}

/** Traefik's `addprefix`. */
export function addPrefix(prefix: string): MiddlewareStep {
  const encoded = encodePath(prefix)
  return {
    onRequest: (request) => setPath(request, encoded + (request.isPathEmpty ? '' : request.path)),
  }
}

/** Traefik's `replacepath`. */
export function replacePath(path: string): MiddlewareStep {
  return { onRequest: (request) => replace(request, path) }
}

/** Traefik's `replacepathregex`. Version 3 matches the escaped path, and earlier ones the decoded one. */
export function replacePathRegex(pattern: string, replacement: string): MiddlewareStep {
  const rewrite = compileReplacement(pattern, replacement)
  return {
    onRequest(request) {
      const path = rewrite(request.path) ?? rewrite(decodePath(request.path))
      return typeof path === 'string' ? replace(request, path) : path
    },
  }
}

function strip(request: EdgeRequest, prefix: string, rest: string): DirectResponse | null {
  request.fields.add(prefixName, ascii(prefix))
  return setPath(request, rest)
}

function replace(request: EdgeRequest, path: string): DirectResponse | null {
  request.fields.set(replacedPathName, ascii(request.path))
  return setPath(request, encodePath(path))
}

/** A cut within a segment can leave `..`, with which the task would leave the intended folder. */
function setPath(request: EdgeRequest, path: string): DirectResponse | null {
  const absolute = path.startsWith('/') ? path : `/${path}`
  if (/\/\.\.?(?:\/|$)/.test(absolute)) return dotSegment
  request.setPath(absolute)
  request.isPathEmpty = path === ''
  return null
}
