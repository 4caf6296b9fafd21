//! Tests of the schema table with properties that clients rely on.

use super::*;

#[test]
fn the_whole_table_is_parsed() {
    assert_eq!(table().problems, [] as [String; 0]);
    assert_eq!(kubernetes_version(), "1.37.0");
    assert!(Schema::types().len() > 800 && Schema::types().len() < usize::from(u16::MAX));
    assert!(table().types.is_sorted_by(|a, b| a.name < b.name));
    assert!(Schema::types().all(|ty| ty.fields().is_sorted_by(|a, b| a.name < b.name)));
}

#[test]
fn every_field_is_found_by_its_name_and_by_no_other() {
    for (ty, field) in Schema::types().flat_map(|ty| ty.fields().iter().map(move |field| (ty, field))) {
        assert!(ty.field(field.name).is_some_and(|found| std::ptr::eq(found, field)), "{ty:?}.{}", field.name);
    }

    let pod = Schema::find_kind("", "v1", "Pod").unwrap();
    assert!(["", "s", "spac", "Spec", "specs"].iter().all(|name| pod.field(name).is_none()));
}

fn item(shape: &'static Shape) -> Option<Type> {
    match shape {
        Shape::List(item) => match item.as_ref() {
            Shape::Type(ty) => Some(*ty),
            _ => None,
        },
        _ => None,
    }
}

#[test]
fn merge_keys_are_fields_of_the_items() {
    for ty in Schema::types() {
        for field in ty.fields() {
            let keys: Vec<_> = match &field.list {
                Some(ListType::Map(keys)) => keys.iter().copied().chain(field.merge_key).collect(),
                _ => field.merge_key.into_iter().collect(),
            };
            if let ([_, ..], Some(item)) = (keys.as_slice(), item(&field.shape)) {
                for key in keys {
                    assert!(item.field(key).is_some(), "{ty:?}.{}: {item:?} has no field {key}", field.name);
                }
            } else {
                assert!(keys.is_empty(), "{ty:?}.{}: keys {keys:?} on a list without objects", field.name);
            }
        }
    }
}

#[test]
fn merge_rules_that_clients_rely_on_are_present() {
    let container = Schema::find_type("io.k8s.api.core.v1.Container").unwrap();
    let ports = container.field("ports").unwrap();
    assert_eq!(ports.merge_key, Some("containerPort"));
    assert_eq!(ports.list, Some(ListType::Map(["containerPort", "protocol"].into())));
    assert!(ports.strategy.merge && !ports.required && container.field("name").unwrap().required);
    assert_eq!(ports.shape.go_name(), "[]v1.ContainerPort");
    let deployment = Schema::find_kind("apps", "v1", "Deployment").unwrap();
    assert_eq!(deployment.go_name(), "v1.Deployment");
    assert_eq!(deployment.kinds(), [Gvk { group: "apps", version: "v1", kind: "Deployment" }]);
    let spec = Schema::find_type("io.k8s.api.apps.v1.DeploymentSpec").unwrap();
    assert!(spec.field("strategy").unwrap().strategy.retain_keys);
    assert!(Schema::find_type("io.k8s.api.core.v1.Nope").is_none() && Schema::find_kind("", "v2", "Pod").is_none());
}

#[test]
fn allowed_values_are_those_of_a_real_server() {
    let check = |ty: &str, field: &str, values: &[&str]| {
        let field = Schema::find_type(&format!("io.k8s.api.{ty}")).and_then(|ty| ty.field(field)).unwrap();
        assert_eq!(&*field.values, values, "{ty}.{}", field.name);
    };
    check("core.v1.PodSpec", "restartPolicy", &["Always", "Never", "OnFailure"]);
    check(
        "core.v1.HostPathVolumeSource",
        "type",
        &["", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket"],
    );
    check("core.v1.ServiceSpec", "ipFamilies", &["", "IPv4", "IPv6"]);
    check("core.v1.GRPCAction", "mode", &["Plaintext", "TLS"]);
    check("core.v1.AzureDiskVolumeSource", "kind", &["Dedicated", "Managed", "Shared"]);
    check("core.v1.Pod", "kind", &[]);
    let usages =
        Schema::find_type("io.k8s.api.certificates.v1.CertificateSigningRequestSpec").unwrap().field("usages").unwrap();
    assert!(usages.values.len() == 23 && usages.values.contains(&"cert sign"));
}

#[test]
fn allowed_values_belong_to_strings_and_are_sorted() {
    for (ty, field) in Schema::types().flat_map(|ty| ty.fields().iter().map(move |field| (ty, field))) {
        let mut shape = &field.shape;
        while let Shape::List(item) | Shape::Map(item) = shape {
            shape = item;
        }
        assert!(field.values.is_empty() || *shape == Shape::Scalar(Scalar::String), "{ty:?}.{}", field.name);
        assert!(field.values.is_sorted_by(|a, b| a < b), "{ty:?}.{}", field.name);
    }
}

#[test]
fn field_numbers_are_those_of_the_published_protos() {
    let check = |ty: &str, field: &str, path: &[u32], pointer: bool| {
        let number =
            Schema::find_type(ty).and_then(|ty| ty.field(field)).and_then(|field| field.number.as_ref()).unwrap();
        assert_eq!((&*number.path, number.pointer), (path, pointer), "{ty}.{field}");
    };
    check("io.k8s.api.core.v1.PodSpec", "containers", &[2], false);
    check("io.k8s.api.core.v1.PodSpec", "terminationGracePeriodSeconds", &[4], true);
    check("io.k8s.api.core.v1.PodSpec", "evictionResponders", &[44], false);
    check("io.k8s.api.core.v1.Volume", "emptyDir", &[2, 2], true);
    check("io.k8s.api.core.v1.Probe", "httpGet", &[1, 2], true);
    check("io.k8s.api.core.v1.ConfigMapKeySelector", "name", &[1, 1], false);
    check("io.k8s.api.core.v1.Container", "resources", &[8], false);
    check("io.k8s.api.apps.v1.DeploymentSpec", "replicas", &[1], true);
    check("io.k8s.api.apps.v1.DeploymentSpec", "minReadySeconds", &[5], false);
    check("io.k8s.api.admissionregistration.v1.NamedRuleWithOperations", "apiGroups", &[2, 2, 1], false);
}
