import { servicesCheck } from '#manager/alerts/services-check.ts'
import { trafficCheck } from '#manager/traffic/findings.ts'
import { addressesCheck } from '#model/addresses/findings.ts'
import { backupsCheck } from '#model/diagnosis/backup-rules.ts'
import type { DoctorCheck } from '#model/diagnosis/check.ts'
import { certificatesCheck, raftCheck } from '#model/diagnosis/cluster-rules.ts'
import { confinementCheck } from '#model/diagnosis/confinement-rules.ts'
import { imagesCheck } from '#model/diagnosis/image-rules.ts'
import { jobsCheck } from '#model/diagnosis/job-rules.ts'
import {
  clocksCheck,
  diskCheck,
  engineCheck,
  kernelCheck,
  nodesCheck,
} from '#model/diagnosis/node-rules.ts'
import { notificationsCheck } from '#model/diagnosis/notify-rules.ts'
import { processesCheck } from '#model/diagnosis/process-rules.ts'
import { clusterPortsCheck } from '#model/diagnosis/reachability-rules.ts'
import { routesCheck } from '#model/diagnosis/route-rules.ts'
import { networksCheck, publishedPortsCheck } from '#model/diagnosis/traffic-rules.ts'
import { volumesCheck } from '../volumes/volume-status.ts'

/** All checks of the doctor, in the order of the report. */
export const doctorChecks: readonly DoctorCheck[] = [
  nodesCheck,
  engineCheck,
  kernelCheck,
  confinementCheck,
  processesCheck,
  clusterPortsCheck,
  clocksCheck,
  diskCheck,
  raftCheck,
  certificatesCheck,
  servicesCheck,
  publishedPortsCheck,
  addressesCheck,
  routesCheck,
  networksCheck,
  volumesCheck,
  imagesCheck,
  jobsCheck,
  trafficCheck,
  backupsCheck,
  notificationsCheck,
]
