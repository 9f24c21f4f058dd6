// The labels beside `mesh.route` that guard its sites, or redirect other names to them.
import { parseIpRange } from '#mesh/base/ip-address.ts'
import { isHostName, routeLabel } from '../edge/read/mesh-route.ts'
import { passwordHashPattern } from '../edge/middleware.ts'
import { parseList, readerOf } from './label-row.ts'
import type { LabelReader, LabelRows } from './label-row.ts'

export const passwordLabel = 'mesh.route.password'
export const allowLabel = 'mesh.route.allow'
export const middlewaresLabel = 'mesh.route.middlewares'
export const redirectLabel = 'mesh.route.redirect-from'

interface RouteOptionValues {
  readonly 'mesh.route.password': readonly (readonly [name: string, hash: string])[]
  readonly 'mesh.route.allow': readonly string[]
  readonly 'mesh.route.middlewares': readonly string[]
  readonly 'mesh.route.redirect-from': readonly string[]
}

const besideRoute = { section: 'Sites', parent: routeLabel } as const

/** The definitions of the options of `mesh.route`. */
export const routeOptionLabels: LabelRows<RouteOptionValues> = {
  [passwordLabel]: {
    ...besideRoute,
    description: 'Its sites admit only these users, by HTTP Basic authentication.',
    values: 'NAME:HASH from htpasswd, or several separated by commas',
    isSecret: true,
    parse(text) {
      const users = parseList(text, /^[^:\p{Cc}]+:[^:]+$/u)?.map((entry) => {
        const [name = '', hash = ''] = entry.split(':')
        return [name, hash] as const
      })
      return users?.every(([, hash]) => passwordHashPattern.test(hash)) ? users : null
    },
    explain: () =>
      'must be NAME:HASH, as `htpasswd -nB NAME` prints it; a stack file needs $$ for $',
  },
  [allowLabel]: {
    ...besideRoute,
    description: 'Its sites admit only clients with these addresses.',
    values: 'addresses or CIDRs separated by commas',
    parse(text) {
      const ranges = parseList(text, /./)
      return ranges?.every((range) => parseIpRange(range) !== null) ? ranges : null
    },
    explain: (text) =>
      /^[a-z][\w/-]*(?:,|:\d+$|$)/i.test(text)
        ? 'must be addresses or CIDRs separated by commas; mesh.callers names the services that may call'
        : null,
  },
  [middlewaresLabel]: {
    ...besideRoute,
    description: 'The middlewares of its sites. They run after the allow list and the password.',
    values: 'names such as login@file, separated by commas',
    parse: (text) => parseList(text, /^[^\s@\p{Cc}]+(?:@\w+)?$/u),
  },
  [redirectLabel]: {
    ...besideRoute,
    description: 'Other names, such as www.example.com, that redirect to its first host.',
    values: 'host names without wildcards, separated by commas',
    parse(text) {
      const hosts = parseList(text.toLowerCase(), /^[^*]/)?.map((host) => host.replace(/\.$/, ''))
      return hosts?.every(isHostName) ? [...new Set(hosts)] : null
    },
  },
}

/** Reads one of `routeOptionLabels`. Returns null if it is absent or malformed. */
export const readRouteOption: LabelReader<RouteOptionValues> = readerOf(routeOptionLabels)

/** Whether a label is one of `routeOptionLabels`. */
export const isRouteOption = (label: string): boolean => Object.hasOwn(routeOptionLabels, label)
