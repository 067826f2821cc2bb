# A control plane on Quorate: kubeadm init --config kubeadm.yaml
#
# kubeadm runs the image IMAGEREPOSITORY/etcd:IMAGETAG. Import the image for kubeadm first, which has this name.
# kubeadm reads the version of etcd from the tag, so keep `3.7.5`.
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
etcd:
  local:
    imageRepository: localhost/quorate/0.1.0-rc.2
    imageTag: 3.7.5-0
