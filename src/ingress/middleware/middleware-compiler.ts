import type { Middleware } from '../../edge/middleware.ts'
import type { RouteIndex } from '../upstream/route-index.ts'
import type { MiddlewareStep } from './middleware-step.ts'
import { redirectRegex, redirectScheme } from './redirect.ts'

/** What middlewares need from their worker. */
export interface MiddlewareDeps {
  readonly routes: RouteIndex
}

/** Builds one worker's middlewares, and holds the state that outlives a route table. */
export class MiddlewareCompiler {
  constructor(_deps: MiddlewareDeps) {}

  /** @throws Error if the middleware is invalid. */
  compile(config: Middleware): MiddlewareStep {
    if (config.kind === 'redirect-scheme') return redirectScheme(config)
    if (config.kind === 'redirect-regex') return redirectRegex(config)
    throw new Error(`the middleware ${config.kind} is not supported`)
  }

  /** Drops the state of all other middlewares. */
  retain(_configs: readonly Middleware[]): void {}
}
