import { parseMeshRoutes, routeLabel, siteOf, type MeshRoute } from '#model/edge/read/mesh-route.ts'
import { invalidValue } from '../session/command-error.ts'
import { withValue, type FlagSpec } from './flag-specs.ts'
import { repeatedOption } from './flag-values.ts'

const syntax = '<host[/prefix]:port>'

/** `--route`, and for an update `--route-add` and `--route-rm`. They edit the label `mesh.route`. */
export const routeFlags: FlagSpec = {
  options: (verb) =>
    verb === 'create'
      ? [
          repeatedOption(
            `--route ${syntax}`,
            'Serve a port of the container at this host name through the edge, such as shop.example.com:80',
          ),
        ]
      : [
          repeatedOption(`--route-add ${syntax}`, 'Add a route, or change its port'),
          repeatedOption('--route-rm <host[/prefix]>', 'Remove a route'),
        ],
  apply(spec, flags) {
    if (!flags.has('route', 'route-add', 'route-rm')) return spec

    const { [routeLabel]: label, ...otherLabels } = spec.Labels ?? {}
    const base = flags.texts('route') ?? (label === undefined ? [] : [label])
    const routes = new Map(parse('--route', base).map((route) => [siteOf(route), route]))
    for (const text of flags.texts('route-rm') ?? []) {
      const parsed = parseMeshRoutes(`${text.replace(/:\d+$/, '')}:1`)
      const [route] = parsed.kind === 'routes' ? parsed.routes : []
      if (route === undefined || !routes.delete(siteOf(route))) {
        throw invalidValue(
          '--route-rm',
          text,
          'name a route of the service, as `route ls` shows it',
        )
      }
    }

    for (const route of parse('--route-add', flags.texts('route-add') ?? [])) {
      routes.set(siteOf(route), route)
    }
    const value = [...routes].map(([site, { port }]) => `${site}:${port}`).join(',')
    return withValue(spec, ['Labels'], { ...otherLabels, ...(value && { [routeLabel]: value }) })
  },
}

const parse = (flag: string, texts: readonly string[]): MeshRoute[] =>
  texts.flatMap((text) => {
    const parsed = parseMeshRoutes(text)
    if (parsed.kind === 'malformed') throw invalidValue(flag, text, parsed.problem)
    return parsed.routes
  })
