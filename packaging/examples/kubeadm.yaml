# A control plane on Quorate: kubeadm init --config kubeadm.yaml
#
# kubeadm runs the image IMAGEREPOSITORY/etcd:IMAGETAG. Push the image of Quorate under this name first. kubeadm
# reads the version of etcd from the tag, so keep `3.7.5`.
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
etcd:
  local:
    imageRepository: registry.example.com/quorate
    imageTag: 3.7.5-0
