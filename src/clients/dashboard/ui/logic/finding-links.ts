// The pages that say more about a finding of the doctor.
import type { ReportedFinding } from '#model/diagnosis/report.ts'
import type { EndpointLink } from './links.ts'
import { nodeHref, sections, serviceHref, type PageLocation } from './location.ts'

const maxLinks = 8

const sectionByCheck: Readonly<Record<string, PageLocation['section']>> = {
  access: 'routes',
  addresses: 'ingress',
  backups: 'volumes',
  certificates: 'ingress',
  networks: 'networks',
  'published-ports': 'ingress',
  routes: 'routes',
  volumes: 'volumes',
}

type NamedObjects = readonly { readonly ID: string; readonly Name: string }[]

/** Links the section of a finding's check, the services whose names occur in it, and its nodes. */
export function linksOfFinding(
  finding: Pick<ReportedFinding, 'Check' | 'Problem' | 'Nodes'>,
  services: NamedObjects,
  nodes: NamedObjects,
): Required<EndpointLink>[] {
  const words = new Set(finding.Problem.split(/[^\w-]+/))
  return [
    ...sections
      .filter(({ name }) => name === sectionByCheck[finding.Check])
      .map(({ title, href }) => ({ text: title, href })),
    ...services
      .filter(({ Name }) => words.has(Name))
      .map(({ Name }) => ({ text: `Service ${Name}`, href: serviceHref(Name) })),
    ...nodes
      .filter(({ Name }) => finding.Nodes.includes(Name))
      .map(({ ID, Name }) => ({ text: `Node ${Name}`, href: nodeHref(ID) })),
  ].slice(0, maxLinks)
}
