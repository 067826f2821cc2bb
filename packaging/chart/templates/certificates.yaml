{{- if .Values.tls.certManager.enabled }}
{{- $name := include "quorate.name" . }}
{{- $issuer := .Values.tls.certManager.issuerRef | default (dict "name" (print $name "-authority")) }}
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "quorate.metadata" (list . "-member") }}
spec:
  secretName: {{ $name }}-member
  issuerRef: {{ toJson $issuer }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, server auth, client auth]
  # Without a common name, the certificate is no user.
  subject: {organizations: [quorate]}
  ipAddresses: [127.0.0.1]
  dnsNames:
    - "*.{{ include "quorate.domain" . }}"
    - {{ $name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
    - {{ $name }}.{{ .Release.Namespace }}.svc
    - {{ $name }}.{{ .Release.Namespace }}
    - {{ quote $name }}
    - localhost
    {{- range .Values.tls.certManager.extraDnsNames }}
    - {{ quote . }}
    {{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "quorate.metadata" (list . "-console") }}
spec:
  secretName: {{ $name }}-console
  issuerRef: {{ toJson $issuer }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, client auth]
  # The console rejects a common name. cert-manager then needs another kind of name.
  subject: {organizations: [console]}
  uris: ["urn:quorate:console"]
{{- range .Values.tls.certManager.clients }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "quorate.metadata" (list $ (print "-" .)) }}
spec:
  secretName: {{ $name }}-{{ . }}
  issuerRef: {{ toJson $issuer }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, client auth]
  commonName: {{ quote . }}
{{- end }}
{{- if not .Values.tls.certManager.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "quorate.metadata" (list . "-self-signed") }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "quorate.metadata" (list . "-authority") }}
spec:
  secretName: {{ $name }}-authority
  issuerRef: {name: {{ $name }}-self-signed}
  # With the same key, old and new certificates trust each other after a renewal.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  isCA: true
  commonName: {{ $name }} authority
  duration: 87600h0m0s
---
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "quorate.metadata" (list . "-authority") }}
spec:
  ca: {secretName: {{ $name }}-authority}
{{- end }}
{{- end }}
